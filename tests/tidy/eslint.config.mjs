// The line length is passed in by tests/tidy/lint.
import js from "@eslint/js";
import globals from "globals";

export default [
    js.configs.recommended,
    { files: ["tests/**"], languageOptions: { globals: globals.node } },
    { files: ["node/**"], languageOptions: { globals: globals.browser } },
];
