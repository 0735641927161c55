// SPDX-License-Identifier: Apache-2.0
// Changing the arguments of a queue, or of all partitions of a super stream.
import { change, find, path } from "../api.js";
import { printJson } from "../exact_json.js";
import { useKeys } from "../keys.js";
import { countRemovals } from "../outcomes.js";
import { needsConsent, planOf } from "../plans.js";
import { Edit } from "../ui/edit.jsx";
import { Check, Pairs } from "../ui/form.jsx";

/** @typedef {import("../ui/form.jsx").Form} Form */
/** @typedef {{vhost: string, names: string[]}} Queues */

/** The arguments of each, without the type. @param {Queues} queues @returns {Promise<Table[] | undefined>} */
async function read({ vhost, names }) {
    const source = names.length > 1 ? path`queues/${vhost}` : path`queues/${vhost}/${names[0]}`;
    /** @type {Queue[]} */
    const found = [(await find(`${source}?columns=name,arguments`)) ?? []].flat();
    const byName = new Map(found.map((queue) => [queue.name, Object.entries(queue.arguments)]));
    if (names.every((name) => byName.has(name))) {
        return names.map((name) => Object.fromEntries(byName.get(name)?.filter(isShown) ?? []));
    }
}

/** @param {[string, unknown]} entry */
const isShown = ([key]) => key !== "x-queue-type";

/** The arguments that cannot be changed must be left out. @param {Form} form @param {Table[]} [values] */
function bodyOf(form, [shown] = []) {
    const edited = form.table("arguments");
    const set = Object.entries(edited).filter(([key, value]) => printJson(shown[key]) !== printJson(value));
    const unset = Object.keys(shown).filter((key) => !Object.hasOwn(edited, key));
    if (set.length + unset.length === 0 && !form.has("forget_previous")) {
        throw new Error("You have not changed any argument.");
    }
    return { set: Object.fromEntries(set), unset, forget_previous: form.has("forget_previous") };
}

/** @param {Form} form @param {Queues} queues @param {AbortSignal} signal @param {Table[]} [values] */
async function plan(form, { vhost, names }, signal, values) {
    /** @type {Required<Pick<Plan, "cuts" | "risks" | "notes">>} */
    const all = { cuts: [], risks: [], notes: [] };
    for (const name of names) {
        const own = await planOf("POST", path`queues/${vhost}/${name}/update`, signal, bodyOf(form, values));
        all.cuts.push(...(own.cuts ?? []));
        all.risks.push(...(own.risks ?? []));
        all.notes.push(...(own.notes ?? []).map((note) => (names.length > 1 ? `${name}: ${note}` : note)));
    }
    return all;
}

/**
 * @param {Form} form @param {Queues} queues
 * @param {import("../ui/action.jsx").Context & {values?: Table[]}} context
 */
async function save(form, { vhost, names }, { plan, values }) {
    const body = { ...bodyOf(form, values), accept_loss: needsConsent(plan) };
    /** @type {string[]} */
    const overruled = [];
    let text = "";
    const removals = await countRemovals(plan, async () => {
        for (const [i, name] of names.entries()) {
            /** @type {{summary: string[], settings: Table[]}} */
            const { summary, settings } = await change(
                "POST", path`queues/${vhost}/${name}/update`, body,
            ).catch((/** @type {Error} */ { message }) => {
                const done = names.slice(0, i).join(", ");
                throw new Error(i > 0 ? `Changed ${done}, and stopped at ${name}: ${message}` : message);
            });
            // The summary begins with a line for each setting.
            const lines = summary.filter((_, k) => settings[k]?.policy || settings[k]?.operator_policy);
            overruled.push(...lines.map((line) => (names.length > 1 ? `${name}: ${line}` : line)));
            text = names.length > 1 ? "The partitions were updated." : (summary.at(-1) ?? "");
        }
    });
    return { text, details: [...removals, ...overruled] };
}

/** @param {Queues & {of: string}} props */
export function ChangeArguments({ vhost, names, of }) {
    const known = useKeys("changeable-arguments");
    const fields = (/** @type {Table[]} */ values = []) => (
        <>
            <p>
                {names.length > 1 && `These are those of ${names[0]}. Every partition gets your edits. `}
                Clients stay connected, and can go on declaring with the previous arguments until the next
                change.
            </p>
            <Pairs label="Arguments" name="arguments" initial={values[0]} known={known} />
            <Check label="Refuse declarations with the previous arguments" name="forget_previous" />
        </>
    );
    return (
        <Edit
            noun="queue"
            label="Change arguments"
            title={`Change the arguments of ${of}`}
            verb="Change"
            id={{ vhost, names }}
            {...{ read, fields, plan, save }}
        />
    );
}
