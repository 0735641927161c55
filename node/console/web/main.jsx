// The entry point: shows the login page or the console.
import { useCallback, useLayoutEffect, useState } from "react";
import { createRoot } from "react-dom/client";
import { events, hasLogin } from "./api.js";
import { Login } from "./pages/login.jsx";
import { Shell } from "./shell.jsx";
import { isSigningIn } from "./sign_in.js";
import { applyTheme } from "./theme.js";

function App() {
    const [isLoggedIn, setLoggedIn] = useState(() => hasLogin() && !isSigningIn());
    const [notice, setNotice] = useState("");
    // This must precede the shell's first request, which ends a session that has timed out.
    useLayoutEffect(
        () =>
            events.addEventListener("logout", (event) => {
                setNotice(/** @type {CustomEvent<string>} */ (event).detail);
                setLoggedIn(false);
            }),
        [],
    );
    const onLogin = useCallback(() => setLoggedIn(true), []);
    return isLoggedIn ? <Shell /> : <Login onLogin={onLogin} notice={notice} />;
}

applyTheme();
createRoot(/** @type {HTMLElement} */ (document.getElementById("root"))).render(<App />);
