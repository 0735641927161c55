// Enqueues copies of kept messages, or of a stream's.
import { useState } from "react";
import { change, request } from "../api.js";
import { plural } from "../format.js";
import { Action } from "../ui/action.jsx";
import { Field, Form } from "../ui/form.jsx";

/** @typedef {import("../search.js").Filter} Filter */

/** @param {Queue} queue */
export const keeps = ({ durable, exclusive, effective_policy_definition: policy = {} }) =>
    durable && !exclusive && ("keep-for" in policy || "keep-max-bytes" in policy);

/** @param {Filter} filter @param {Form} form */
function bodyOf(filter, form) {
    const choice = Object.keys(filter).length > 0 ? filter : { all: true };
    return { ...choice, to: form.text("to") || undefined };
}

/** @param {{target: string, filter: Filter}} props */
function DryRun({ target, filter }) {
    const [outcome, setOutcome] = useState("");
    /** @param {React.MouseEvent<HTMLButtonElement>} event */
    async function run({ currentTarget: { form } }) {
        if (!form?.reportValidity()) {
            return;
        }
        setOutcome("Counting…");
        try {
            const body = { ...bodyOf(filter, new Form(form)), dry_run: true };
            const { matched } = await (await request("POST", `${target}/replay`, { body })).json();
            setOutcome(`This would replay ${plural(matched, "message")}.`);
        } catch (failure) {
            setOutcome(/** @type {Error} */ (failure).message);
        }
    }
    return (
        <p>
            <button type="button" onClick={run}>
                Dry run
            </button>{" "}
            <span role="status">{outcome}</span>
        </p>
    );
}

/**
 * @param {object} props
 * @param {string} props.label
 * @param {string} props.what
 * @param {string} props.target
 * @param {Filter} props.filter
 * @param {boolean} props.isLog
 * @param {() => void} [props.onDone]
 */
export function Replay({ label, what, target, filter, isLog, onDone }) {
    /** @param {Form} form */
    async function run(form) {
        const response = await change("POST", `${target}/replay`, bodyOf(filter, form));
        const { replayed, skipped, unreadable, missed } = await response.json();
        onDone?.();
        const left = skipped + unreadable + missed;
        const rest = left > 0 ? ` Could not copy ${plural(left, "message")}.` : "";
        return `Replayed ${plural(replayed, "message")}.${rest}`;
    }
    const hint = isLog ? undefined : "Leave it empty for this queue.";
    return (
        <Action label={label} title={`Replay ${what}?`} verb="Replay" run={run}>
            <p>Consumers get a copy of each, with the header x-replayed-from. The originals stay.</p>
            <Field label="To the queue" name="to" required={isLog} hint={hint} />
            <DryRun target={target} filter={filter} />
        </Action>
    );
}
