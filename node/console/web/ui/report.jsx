// SPDX-License-Identifier: Apache-2.0
// How every action tells its outcome. The shell shows it, since an action may remove its own row or page.
import { useEffect, useId, useRef, useState } from "react";
import { sentence } from "../reasons.js";
import { LongList, Notice } from "./layout.jsx";

const TOAST_MS = 6000;
const reports = new EventTarget();

/**
 * @typedef {object} Outcome
 * @property {string} text
 * @property {string[]} [details] What was removed, or was not done.
 * @property {string[]} [warnings] The node's.
 * @property {string} [failure]
 */

/** A bare success passes by. Anything more stays until it is closed. @param {Outcome} detail */
export const report = (detail) => reports.dispatchEvent(new CustomEvent("report", { detail }));

/** @param {{warnings: string[]}} props */
export const Warnings = ({ warnings }) =>
    warnings.length === 0 ? null : (
        <Notice tone="warn">
            <LongList label="Warnings" items={warnings} show={sentence} />
        </Notice>
    );

/** @param {{outcome: Outcome, onClose: () => void}} props */
function Report({ outcome: { text, details = [], warnings = [], failure }, onClose }) {
    const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
    const titleId = useId();
    useEffect(() => dialog.current?.showModal(), []);
    return (
        <dialog ref={dialog} className="report" aria-labelledby={titleId} onClose={onClose}>
            <form method="dialog">
                <h2 id={titleId}>{text}</h2>
                {failure && <Notice>{failure}</Notice>}
                <LongList label="Outcome" items={details} show={(line) => line} />
                <Warnings warnings={warnings} />
                <div className="actions">
                    <button>Close</button>
                </div>
            </form>
        </dialog>
    );
}

export function Reports() {
    const [toast, setToast] = useState(/** @type {Outcome | null} */ (null));
    const [waiting, setWaiting] = useState(/** @type {{id: number, outcome: Outcome}[]} */ ([]));
    useEffect(() => {
        let id = 0;
        /** @param {Event} event */
        function show(event) {
            const outcome = /** @type {CustomEvent<Outcome>} */ (event).detail;
            const stays = outcome.failure || outcome.details?.length || outcome.warnings?.length;
            const added = stays ? [{ id: id++, outcome }] : [];
            setToast(stays ? null : outcome);
            setWaiting((others) => [...others, ...added]);
        }
        reports.addEventListener("report", show);
        return () => reports.removeEventListener("report", show);
    }, []);
    useEffect(() => {
        const timer = setTimeout(() => setToast(null), TOAST_MS);
        return () => clearTimeout(timer);
    }, [toast]);
    const [first] = waiting;
    return (
        <>
            <div className="toasts" role="status">
                {toast && <div>{toast.text}</div>}
            </div>
            {first && (
                <Report
                    key={first.id}
                    outcome={first.outcome}
                    onClose={() => setWaiting((all) => all.slice(1))}
                />
            )}
        </>
    );
}
