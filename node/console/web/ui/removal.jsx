// SPDX-License-Identifier: Apache-2.0
import { change } from "../api.js";
import { deletionOutcome, planOf } from "../plans.js";
import { Action } from "./action.jsx";

/**
 * Deletes something that queues go with, after its plan was accepted.
 * @param {object} props
 * @param {string} props.what
 * @param {string} props.target
 * @param {string} [props.label]
 * @param {string} [props.done] The verb of the outcome.
 * @param {import("./action.jsx").ActionProps["check"]} [props.check]
 * @param {() => Promise<Cut[]>} [props.findMore] Gives queues that go without being in the node's plan.
 * @param {() => void} [props.after]
 * @param {React.ReactNode} props.children
 */
export function DeleteWithQueues(props) {
    const { what, target, label = "Delete", done = "Deleted", check, findMore, after, children } = props;
    /** @param {unknown} _ @param {AbortSignal} signal */
    async function plan(_, signal) {
        const { cuts = [] } = await planOf("DELETE", target, signal);
        return { cuts: [...cuts, ...((await findMore?.()) ?? [])] };
    }
    /** @type {import("./action.jsx").ActionProps["run"]} */
    async function run(_, { plan }) {
        await change("DELETE", target);
        after?.();
        return deletionOutcome(`${done} ${what}.`, plan);
    }
    return (
        <Action
            title={`${label.split(" ")[0]} ${what}?`}
            tone="danger"
            plansAtOnce
            {...{ label, check, plan, run }}
        >
            {children}
        </Action>
    );
}
