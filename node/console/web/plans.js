// SPDX-License-Identifier: Apache-2.0
// The node's plan of what a change removes (docs/reference/plans.md), and the count of what it has removed.
import { find, path, request } from "./api.js";
import { count, plural, sum } from "./format.js";

const GROWTH = 1.1; // A loss that has grown by more needs a new consent.
const GROWTH_OF_ONE_QUEUE = 100; // So that one busy queue among many does not ask again and again.
const SETTLING_MS = 2000; // How long queues are watched for a loss that need not come at once.
const SETTLING_MAX_MS = 10000; // Likewise for one that must.
const PAUSE_MS = 250;

/**
 * Gives the plan of a request.
 * @param {"PUT" | "POST" | "DELETE"} method @param {string} target @param {AbortSignal} signal
 * @param {unknown} [body]
 * @returns {Promise<Plan>}
 */
export const planOf = async (method, target, signal, body) =>
    (await request(method, `plans/${target}`, { body, signal })).json();

/** A deletion also lists the queues that are empty. @param {Plan} plan */
export const needsConsent = ({ cuts = [], risks = [] }) =>
    risks.length > 0 || cuts.some((cut) => cut.at_most !== 0 || !cut.removes);

/** Whether it has anything that the user must see first. @param {Plan} plan */
export const needsReview = ({ cuts = [], risks = [], notes = [], warnings = [] }) =>
    cuts.length + risks.length + notes.length + warnings.length > 0;

/** @param {Named} queue */
const keyOf = ({ vhost, name }) => JSON.stringify([vhost, name]);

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

/**
 * What went with deleted queues, by the plan that was made a moment before.
 * @param {string} text @param {Plan} plan
 * @returns {import("./ui/report.jsx").Outcome}
 */
export function deletionOutcome(text, { cuts = [] }) {
    const details = cuts
        .filter((cut) => cut.at_most !== 0)
        .map(({ removes, ...queue }) => {
            const what = removes && `${plural(sum(removes), "message")} (${kindsOf(removes)})`;
            return `${placeOf(queue)} went with ${what ?? "messages that could not be counted"}.`;
        });
    return { text, details };
}

/** @typedef {Pick<Queue, "dead_lettered" | "messages_dlx" | "messages_kept"> & Named & Removed} Account */
/** @typedef {{messages_removed?: number}} Removed */

/** @param {Cut[]} cuts @returns {Promise<Map<string, Account>>} */
async function accountsOf(cuts) {
    const [{ vhost, name }] = cuts;
    const inOne = cuts.length > 1 ? path`queues/${vhost}` : path`queues/${vhost}/${name}`;
    const source = cuts.every((cut) => cut.vhost === vhost) ? inOne : "queues";
    const found = await find(
        `${source}?columns=vhost,name,messages_removed,messages_dlx,messages_kept,dead_lettered`,
    );
    return new Map([found ?? []].flat().map((/** @type {Account} */ queue) => [keyOf(queue), queue]));
}

/** Undefined if the queue did not answer both times. @param {Account} [before] @param {Account} [after] */
function departures(before, after) {
    if (before?.messages_removed === undefined || after?.messages_removed === undefined) {
        return undefined;
    }
    const left = (/** @type {Account} */ q) => (q.messages_removed ?? 0) + (q.messages_dlx ?? 0);
    return {
        messages: left(after) - left(before),
        deadLettered: sum(after.dead_lettered ?? {}) - sum(before.dead_lettered ?? {}),
        kept: Math.max(0, (before.messages_kept ?? 0) - (after.messages_kept ?? 0)),
    };
}

/** @param {Cut} cut @param {Map<string, Account>} before @param {Map<string, Account> | undefined} after */
function accountOf(cut, before, after) {
    const gone = departures(before.get(keyOf(cut)), after?.get(keyOf(cut)));
    if (!gone) {
        const isGone = after && !after.has(keyOf(cut));
        const what = isGone ? "is gone, with its messages" : "did not answer, so its loss is not known";
        return { isSettled: Boolean(isGone), line: `${placeOf(cut)} ${what}.` };
    }
    const isSettled = gone.messages + gone.kept >= (cut.at_most ?? Infinity);
    const parts = [
        `${plural(gone.messages, "message")} went from ${placeOf(cut)}`,
        gone.kept > 0 && `, and ${plural(gone.kept, "kept message")}`,
        isSettled ? "." : " so far. More can follow.",
        gone.deadLettered > 0 && ` Of those, ${count(gone.deadLettered)} became dead letters.`,
    ];
    return { isSettled, line: parts.filter(Boolean).join("") };
}

/**
 * Makes a change of settings, and says what has then left the queues that its plan names. A queue applies new
 * settings a moment after the change is answered, so its counters are watched until they have risen.
 * @param {Plan} plan @param {() => Promise<unknown>} makeChange
 */
export async function countRemovals({ cuts = [] }, makeChange) {
    const before = cuts.length > 0 ? await accountsOf(cuts) : undefined;
    await makeChange();
    const began = performance.now();
    while (before) {
        const after = await accountsOf(cuts).catch(() => undefined);
        const accounts = cuts.map((cut) => accountOf(cut, before, after));
        const open = cuts.filter((_, i) => !accounts[i].isSettled);
        const patience = open.some((cut) => cut.is_exact) ? SETTLING_MAX_MS : SETTLING_MS;
        if (open.length === 0 || performance.now() - began > patience) {
            return accounts.map((account) => account.line);
        }
        await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    }
    return [];
}
