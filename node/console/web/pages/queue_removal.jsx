// SPDX-License-Identifier: Apache-2.0
// Purging and deleting a queue.
import { change, path } from "../api.js";
import { plural } from "../format.js";
import { deletionOutcome, planOf } from "../plans.js";
import { go } from "../router.js";
import { Action } from "../ui/action.jsx";
import { Check } from "../ui/form.jsx";

/** @param {{queue: Named}} props */
export function Purge({ queue: { vhost, name } }) {
    const target = path`queues/${vhost}/${name}/contents`;
    async function run() {
        const { removed, message } = await change("DELETE", target);
        const kept = "The purged messages are kept. To replay them, browse the state Kept.";
        return { text: `Purged ${plural(removed, "message")} from ${name}.`, details: message ? [kept] : [] };
    }
    return (
        <Action
            label="Purge"
            title={`Purge ${name}?`}
            tone="danger"
            plan={(_, signal) => planOf("DELETE", target, signal)}
            plansAtOnce
            run={run}
        >
            <p>Messages that a consumer holds stay, and so do kept ones.</p>
        </Action>
    );
}

/** @param {{queue: Named}} props */
export function DeleteQueue({ queue: { vhost, name } }) {
    const target = path`queues/${vhost}/${name}`;
    /** @type {import("../ui/action.jsx").ActionProps["run"]} */
    async function run(form, { plan }) {
        const conditions = ["if-empty", "if-unused"].filter((c) => form.has(c)).map((c) => [c, "true"]);
        const { removed } = await change("DELETE", `${target}?${new URLSearchParams(conditions)}`);
        go("queues");
        // The deletion itself counts only the ready messages, and gives 0 if the queue was too slow for that.
        const cuts = plan.cuts?.map((cut) =>
            cut.removes && removed > 0
                ? { ...cut, at_most: undefined, removes: { ...cut.removes, ready: removed } }
                : cut,
        );
        return deletionOutcome(`Deleted ${name}.`, { cuts });
    }
    return (
        <Action
            label="Delete"
            title={`Delete ${name}?`}
            tone="danger"
            plan={(_, signal) => planOf("DELETE", target, signal)}
            plansAtOnce
            run={run}
        >
            <p>Its bindings go too. It cannot be undone.</p>
            <Check label="Only if it is empty" name="if-empty" />
            <Check label="Only if it has no consumers" name="if-unused" />
        </Action>
    );
}
