import { useState } from "react";
import { logIn } from "../api.js";
import { Field, Form } from "../ui/form.jsx";
import { Brand, Notice } from "../ui/layout.jsx";

/** @type {Record<string, string | undefined>} */
const EXPLANATIONS = {
    "Not_Authorized": "The user name or password is wrong.",
    "Not management user": "This user has no tag that allows it to use the console.",
};

/** @param {{onLogin: () => void}} props */
export function Login({ onLogin }) {
    const [error, setError] = useState("");

    /** @param {React.FormEvent<HTMLFormElement>} event */
    function submit(event) {
        event.preventDefault();
        const form = new Form(event.currentTarget);
        setError("");
        logIn(form.text("user"), form.text("password")).then(onLogin, (failure) =>
            setError(EXPLANATIONS[failure.message] ?? failure.message),
        );
    }

    return (
        <main className="login">
            <form className="card" onSubmit={submit}>
                <h1>
                    <Brand />
                </h1>
                <Field label="User name" name="user" autoComplete="username" required autoFocus />
                <Field label="Password" name="password" type="password" autoComplete="current-password" />
                {error && <Notice>{error}</Notice>}
                <button className="primary">Log in</button>
            </form>
        </main>
    );
}
