// Every change goes through a dialog. It asks for confirmation, and stays open to show a refusal.
import { useEffect, useId, useRef, useState } from "react";
import { createPortal } from "react-dom";
import { change } from "../api.js";
import { Form } from "./form.jsx";
import { Notice } from "./layout.jsx";

const TOAST_MS = 6000;
const toasts = new EventTarget();

export function Toasts() {
    const [toast, setToast] = useState(/** @type {CustomEvent<string> | null} */ (null));
    useEffect(() => {
        const show = (/** @type {Event} */ event) => setToast(/** @type {CustomEvent<string>} */ (event));
        toasts.addEventListener("toast", show);
        return () => toasts.removeEventListener("toast", show);
    }, []);
    useEffect(() => {
        const timer = setTimeout(() => setToast(null), TOAST_MS);
        return () => clearTimeout(timer);
    }, [toast]);
    return (
        <div className="toasts" role="status">
            {toast && <div>{toast.detail}</div>}
        </div>
    );
}

/**
 * @typedef {object} ActionProps
 * @property {string} label Of the button that opens the dialog.
 * @property {string} [title]
 * @property {string} [verb] Of the button that confirms.
 * @property {"primary" | "danger"} [tone]
 * @property {(form: Form) => Promise<string>} run Makes the change and returns what to tell the user.
 * @property {React.ReactNode} [children] The fields, or the consequences.
 */

/** @param {ActionProps} props */
export function Action(props) {
    const [isOpen, setOpen] = useState(false);
    return (
        <>
            <button className={props.tone} onClick={() => setOpen(true)}>
                {props.label}
            </button>
            {isOpen && createPortal(<Dialog {...props} onClose={() => setOpen(false)} />, document.body)}
        </>
    );
}

/** @param {ActionProps & {onClose: () => void}} props */
function Dialog({ label, title = label, verb = label, tone, run, children, onClose }) {
    const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
    const titleId = useId();
    const [error, setError] = useState("");
    const [isBusy, setBusy] = useState(false);
    useEffect(() => dialog.current?.showModal(), []);

    /** @param {React.FormEvent<HTMLFormElement>} event */
    async function submit(event) {
        event.preventDefault();
        setBusy(true);
        setError("");
        let detail = "";
        try {
            detail = await run(new Form(event.currentTarget));
            dialog.current?.close();
        } catch (failure) {
            const { message } = /** @type {Error} */ (failure);
            setError(message);
            detail = dialog.current ? "" : message; // The dialog was closed meanwhile.
        }
        setBusy(false);
        if (detail) {
            toasts.dispatchEvent(new CustomEvent("toast", { detail }));
        }
    }

    // Cancel comes first, so it has the focus in a dialog without fields.
    return (
        <dialog ref={dialog} aria-labelledby={titleId} onClose={onClose}>
            <form onSubmit={submit}>
                <h2 id={titleId}>{title}</h2>
                {children}
                {error && <Notice>{error}</Notice>}
                <div className="actions">
                    <button type="button" onClick={() => dialog.current?.close()}>
                        Cancel
                    </button>
                    <button className={tone === "danger" ? "primary danger" : "primary"} disabled={isBusy}>
                        {isBusy ? "Working…" : verb}
                    </button>
                </div>
            </form>
        </dialog>
    );
}

/**
 * Deletes one object after confirmation. The children say what is lost.
 * @param {{what: string, target: string, after?: () => void, children: React.ReactNode}} props
 */
export function Delete({ what, target, after, children }) {
    async function run() {
        await change("DELETE", target);
        after?.();
        return `Deleted ${what}.`;
    }
    return (
        <Action label="Delete" title={`Delete ${what}?`} tone="danger" run={run}>
            <p>{children}</p>
        </Action>
    );
}
