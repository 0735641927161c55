import { useEffect, useState } from "react";
import { logIn, logInWithTokens } from "../api.js";
import { finishSignIn, isSigningIn, signInSettings, startSignIn } from "../sign_in.js";
import { Field, Form } from "../ui/form.jsx";
import { Brand, Notice } from "../ui/layout.jsx";

const PASSWORDS_ONLY = { password_form: true, resource_servers: [] };

/** @param {Error & {reason?: string}} failure @param {string} refused */
const explain = (failure, refused) => (failure.reason === "Not_Authorized" ? refused : failure.message);

/** @param {{onLogin: () => void, notice: string}} props The notice says why the last session has ended. */
export function Login({ onLogin, notice }) {
    const [error, setError] = useState(notice);
    const [settings, setSettings] = useState(/** @type {SignInSettings | null} */ (null));

    useEffect(() => {
        const showChoices = () => signInSettings().then(setSettings, () => setSettings(PASSWORDS_ONLY));
        if (!isSigningIn()) {
            showChoices();
            return;
        }
        finishSignIn()
            .then(logInWithTokens)
            .then(onLogin, (failure) => {
                setError(explain(failure, "The node has refused the provider's token. Its log says why."));
                showChoices();
            });
    }, [onLogin]);

    /** @param {React.FormEvent<HTMLFormElement>} event */
    function submit(event) {
        event.preventDefault();
        const form = new Form(event.currentTarget);
        setError("");
        logIn(form.text("user"), form.text("password")).then(onLogin, (failure) =>
            setError(explain(failure, "The user name or password is wrong.")),
        );
    }

    /** @param {ResourceServer} server */
    function signIn(server) {
        setError("");
        startSignIn(server).catch((failure) => setError(failure.message));
    }

    if (!settings) {
        return <div className="login">Loading…</div>;
    }
    const { password_form: hasForm, resource_servers: servers } = settings;
    return (
        <main className="login">
            <form className="card" onSubmit={submit}>
                <h1>
                    <Brand />
                </h1>
                {servers.map((server) => (
                    <button key={server.id} type="button" className="primary" onClick={() => signIn(server)}>
                        {servers.length > 1 || server.label !== server.id
                            ? `Sign in: ${server.label}`
                            : "Sign in with your provider"}
                    </button>
                ))}
                {hasForm && servers.length > 0 && <div className="divider">or</div>}
                {hasForm && (
                    <>
                        <Field label="User name" name="user" autoComplete="username" required autoFocus />
                        <Field
                            label="Password"
                            name="password"
                            type="password"
                            autoComplete="current-password"
                        />
                    </>
                )}
                {!hasForm && servers.length === 0 && (
                    <Notice>This node takes no passwords, and has no provider to sign in with.</Notice>
                )}
                {error && <Notice>{error}</Notice>}
                {hasForm && <button className={servers.length > 0 ? undefined : "primary"}>Log in</button>}
            </form>
        </main>
    );
}
