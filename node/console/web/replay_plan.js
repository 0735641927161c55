// The plan for replaying messages of several queues. The dialog shows it, and the replay does nothing else.
import { change, path, request } from "./api.js";

/**
 * One queue's share of a replay.
 * @typedef {object} Part
 * @property {string} queue
 * @property {number[]} ids
 * @property {string} to
 * @property {number} planned How many of them would be replayed.
 * @property {string} remark Why that is not all, or what the target would do with them.
 * @property {Record<string, unknown>} [body] The request that replays them.
 */

/** The others are still in their queues. @param {StoredMessage} message */
export const isReplayable = ({ state }) => state === "kept" || state === "stored";

/** @param {string} vhost @param {string} queue */
const routeOf = (vhost, queue) => path`queues/${vhost}/${queue}/messages/replay`;

/** @typedef {{vhost: string, to: string, acceptsLoss: boolean, signal: AbortSignal}} Choices */

/**
 * @param {StoredMessage[]} messages All are of one queue.
 * @param {Choices} choices
 * @returns {Promise<Part>}
 */
async function planPart(messages, { vhost, to, acceptsLoss, signal }) {
    const { queue = "", state } = messages[0];
    const ids = messages.map((message) => message.id).sort((a, b) => a - b);
    if (state === "stored" && to === "") {
        return { queue, ids, to, planned: 0, remark: "A stream needs a queue to replay into." };
    }
    const part = { queue, ids, to: to || queue };
    const body = { ids: ids.join(","), to: to || undefined, accept_loss: acceptsLoss || undefined };
    try {
        const options = { body: { ...body, dry_run: true }, signal };
        const response = await request("POST", routeOf(vhost, queue), options);
        const { planned, matched, bounds, warning = "" } = await response.json();
        const gone = matched < ids.length && !warning ? "The others are gone." : "";
        // The limit keeps it from taking more than was shown if the target makes room meanwhile.
        const limit = planned < matched ? planned : undefined;
        return { ...part, planned, remark: warning || gone, body: { ...body, bounds, limit } };
    } catch (failure) {
        return { ...part, planned: 0, remark: /** @type {Error} */ (failure).message };
    }
}

/** @param {Choices} choices */
async function hasLimitedTarget({ vhost, to, signal }) {
    try {
        /** @type {Queue} */
        const target = await (await request("GET", path`queues/${vhost}/${to}`, { signal })).json();
        const keys = Object.keys({ ...target.arguments, ...target.effective_policy_definition });
        return keys.some((key) => key.includes("max-length"));
    } catch {
        return true; // The caution is only superfluous if it has no limit.
    }
}

/** Each dry run knows only of its own copies. @param {Part[]} parts @param {Choices} choices */
async function noteSharedRoom(parts, choices) {
    const later = parts.filter((part) => part.planned > 0).slice(1);
    if (choices.to !== "" && later.length > 0 && (await hasLimitedTarget(choices))) {
        const outcome = choices.acceptsLoss ? "It may drop more." : "The replay stops if it is full.";
        for (const part of later) {
            part.remark += ` The copies above also count towards the target's length limit. ${outcome}`;
        }
    }
}

/** Makes a dry run for each queue. @param {StoredMessage[]} messages @param {Choices} choices */
export async function planReplay(messages, choices) {
    /** @type {Map<string | undefined, StoredMessage[]>} */
    const byQueue = new Map();
    for (const message of messages.filter(isReplayable)) {
        const others = byQueue.get(message.queue) ?? [];
        others.push(message);
        byQueue.set(message.queue, others);
    }
    /** @type {Part[]} */
    const parts = [];
    for (const own of byQueue.values()) {
        if (!choices.signal.aborted) {
            parts.push(await planPart(own, choices));
        }
    }
    await noteSharedRoom(parts, choices);
    return parts;
}

/**
 * @param {string} vhost @param {Part} part @param {AbortSignal} signal
 * @returns {Promise<{replayed: number}>}
 */
export const replayPart = (vhost, { queue, body }, signal) =>
    change("POST", routeOf(vhost, queue), body, signal);
