// SPDX-License-Identifier: Apache-2.0
// The node's plan of what a change removes (docs/reference/plans.md).
import { find, request } from "./api.js";
import { count, plural, sum } from "./format.js";

const GROWTH = 1.1; // A loss that has grown by more needs a new consent.
const GROWTH_OF_ONE_QUEUE = 100; // So that one busy queue among many does not ask again and again.

export const DELETION_FIELDS =
    "vhost,name,auto_delete,exclusive,consumers,messages_ready,messages_unacknowledged,messages_delayed," +
    "messages_kept";

/**
 * Gives the plan of a request. The buffer of a federation link is on another broker, so the node cannot count
 * it, and its loss is shown as a risk.
 * @param {"PUT" | "POST" | "DELETE"} method @param {string} target @param {AbortSignal} signal
 * @param {unknown} [body]
 * @returns {Promise<Plan>}
 */
export async function planOf(method, target, signal, body) {
    /** @type {Plan} */
    const plan = await (await request(method, `plans/${target}`, { body, signal })).json();
    const { risks = [], changes = [] } = plan;
    return {
        ...plan,
        risks: [...risks, ...changes.filter((change) => change.removes_links)],
        changes: changes.filter((change) => !change.removes_links),
    };
}

/** The plan of a loss that cannot be counted. @param {Named} object @param {string} detail @returns {Plan} */
export const riskOf = ({ vhost, name }, detail) => ({ risks: [{ vhost, name, detail }] });

export const LINKS_GO =
    "its federation links are removed, and can delete their buffer queues upstream with the messages in them";

/** @param {Queue} q @param {string} detail @returns {Cut} */
export function deletionOf(q, detail) {
    if (q.messages_ready === undefined) {
        return { vhost: q.vhost, name: q.name, detail };
    }
    const removes = {
        ready: q.messages_ready,
        unacknowledged: q.messages_unacknowledged ?? 0,
        delayed: q.messages_delayed ?? 0,
        kept: q.messages_kept ?? 0,
    };
    return { vhost: q.vhost, name: q.name, detail, removes, at_most: sum(removes) };
}

/**
 * The auto-delete queues that have no other consumers than these.
 * @param {string} list A path that gives consumers. @param {string} [user] Takes only those of this user.
 */
export async function findAutoDeleted(list, user) {
    /** @type {Consumer[]} */
    const all = (await find(`${list}?columns=queue,channel_details.user`)) ?? [];
    /** @type {Map<string, number>} */
    const leaving = new Map();
    for (const { queue } of all.filter((c) => user === undefined || c.channel_details?.user === user)) {
        leaving.set(keyOf(queue), (leaving.get(keyOf(queue)) ?? 0) + 1);
    }
    /** @type {Queue[]} */
    const queues = leaving.size > 0 ? await find(`queues?columns=${DELETION_FIELDS}`) : [];
    return queues
        .filter((q) => q.auto_delete && !q.exclusive && (leaving.get(keyOf(q)) ?? 0) >= (q.consumers || 1))
        .map((q) => deletionOf(q, "it is deleted with its last consumer"));
}

/** A deletion also lists the queues that are empty. @param {Plan} plan */
export const needsConsent = ({ cuts = [], risks = [] }) =>
    risks.length > 0 || cuts.some((cut) => cut.at_most !== 0 || !cut.removes);

/** Whether it has anything that the user must see first. @param {Plan} plan */
export const needsReview = ({ cuts = [], risks = [], notes = [], warnings = [] }) =>
    cuts.length + risks.length + notes.length + warnings.length > 0;

/** @param {Named} queue */
export const keyOf = ({ vhost, name }) => JSON.stringify([vhost, name]);

/** @param {Cut[]} cuts */
export const totalOf = (cuts) => cuts.reduce((total, cut) => total + (cut.at_most ?? 0), 0);

/** Whether the consent to `shown` does not cover `fresh`. @param {Plan} shown @param {Plan} fresh */
export function hasGrown(shown, fresh) {
    const { cuts = [], risks = [] } = fresh;
    const known = new Map(shown.cuts?.map((cut) => [keyOf(cut), cut.at_most ?? Infinity]));
    const knownRisks = new Set(shown.risks?.map(keyOf));
    /** @param {Cut} cut */
    function isWorse(cut) {
        const [before, now] = [known.get(keyOf(cut)), cut.at_most ?? Infinity];
        return before === undefined || now > Math.max(before * GROWTH, before + GROWTH_OF_ONE_QUEUE);
    }
    const counted = cuts.filter((cut) => known.get(keyOf(cut)) !== Infinity);
    return (
        cuts.some(isWorse) ||
        totalOf(counted) > totalOf(shown.cuts ?? []) * GROWTH ||
        risks.some((risk) => !known.has(keyOf(risk)) && !knownRisks.has(keyOf(risk)))
    );
}

/** Such as "20 ready, 5 delayed". @param {Counts} kinds */
export const kindsOf = (kinds) =>
    Object.entries(kinds)
        .filter(([, n]) => n > 0)
        .map(([kind, n]) => (kind === "dead_letters" ? plural(n, "dead letter") : `${count(n)} ${kind}`))
        .join(", ");

/** @param {Named} queue */
export const placeOf = ({ vhost, name }) => (name ? `${name} in ${vhost}` : `The virtual host ${vhost}`);
