// Light or dark. The system decides until the user chooses.
import { useSyncExternalStore } from "react";

const KEY = "warren.theme";
const system = matchMedia("(prefers-color-scheme: dark)");
const changes = new EventTarget();

const current = () => localStorage.getItem(KEY) ?? (system.matches ? "dark" : "light");

export function applyTheme() {
    document.documentElement.dataset.theme = current();
    changes.dispatchEvent(new Event("change"));
}
system.addEventListener("change", applyTheme);

export function toggleTheme() {
    localStorage.setItem(KEY, current() === "dark" ? "light" : "dark");
    applyTheme();
}

/** @param {() => void} notify */
function subscribe(notify) {
    changes.addEventListener("change", notify);
    return () => changes.removeEventListener("change", notify);
}

export const useTheme = () => useSyncExternalStore(subscribe, current);
