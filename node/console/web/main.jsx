// The entry point: shows the login page or the console.
import { useEffect, useState } from "react";
import { createRoot } from "react-dom/client";
import { events, hasLogin } from "./api.js";
import { Login } from "./pages/login.jsx";
import { Shell } from "./shell.jsx";
import { applyTheme } from "./theme.js";

function App() {
    const [isLoggedIn, setLoggedIn] = useState(hasLogin);
    useEffect(() => events.addEventListener("logout", () => setLoggedIn(false)), []);
    return isLoggedIn ? <Shell /> : <Login onLogin={() => setLoggedIn(true)} />;
}

applyTheme();
createRoot(/** @type {HTMLElement} */ (document.getElementById("root"))).render(<App />);
