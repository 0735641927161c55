// The entry point: shows the login page or the console.
import { useCallback, useEffect, useState } from "react";
import { createRoot } from "react-dom/client";
import { events, hasLogin } from "./api.js";
import { Login } from "./pages/login.jsx";
import { Shell } from "./shell.jsx";
import { isSigningIn } from "./sign_in.js";
import { applyTheme } from "./theme.js";

function App() {
    const [isLoggedIn, setLoggedIn] = useState(() => hasLogin() && !isSigningIn());
    const [notice, setNotice] = useState("");
    useEffect(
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
