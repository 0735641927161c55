// Keeps answers of the API fresh.
import { createContext, useContext, useEffect, useState } from "react";
import { events, request } from "./api.js";
import { readJson } from "./exact_json.js";

const TIMEOUT_MS = 30 * 1000;
const LATE_MS = 3 * 1000;

/** When the node gave an answer, by its own clock and to the second. @type {WeakMap<object, number>} */
export const answerTimes = new WeakMap();

/** From when on the samples of an answer have every node's part. @type {WeakMap<object, number>} */
export const completeSince = new WeakMap();

/** The seconds between two requests. 0 pauses. */
export const IntervalContext = createContext(5);

/**
 * @template Data
 * @typedef {object} Polled
 * @property {Data} [data] The last good answer. It stays while the node is unavailable.
 * @property {import("./api.js").ApiError} [error]
 * @property {boolean} [isLate] The next answer is overdue.
 * @property {string[]} missing The nodes that did not contribute to it.
 */

/**
 * Requests `target` now, at every interval while the tab is visible, and after every change.
 * @template Data
 * @param {string | null} target null requests nothing.
 * @returns {Polled<Data>}
 */
export function usePoll(target) {
    const interval = useContext(IntervalContext);
    const [state, setState] = useState(/** @type {Polled<Data>} */ ({ missing: [] }));
    useEffect(() => {
        let timer = 0;
        let current = new AbortController();
        function cancel() {
            clearTimeout(timer);
            current.abort();
            current = new AbortController();
        }
        async function load() {
            cancel();
            if (target === null || document.hidden) {
                return;
            }
            const own = current;
            timer = setTimeout(() => own.abort(), TIMEOUT_MS);
            const noteLate = () => own === current && setState((last) => ({ ...last, isLate: true }));
            const late = setTimeout(noteLate, LATE_MS);
            const next = await fetchState(target, own.signal);
            clearTimeout(late);
            if (own === current) {
                const { error } = next;
                setState((last) => (isPassing(error) ? { ...last, error, isLate: false } : next));
                clearTimeout(timer);
                timer = interval > 0 ? setTimeout(load, interval * 1000) : 0;
            }
        }
        load();
        events.addEventListener("change", load);
        document.addEventListener("visibilitychange", load);
        return () => {
            cancel();
            events.removeEventListener("change", load);
            document.removeEventListener("visibilitychange", load);
        };
    }, [target, interval]);
    return state;
}

/** @param {import("./api.js").ApiError} [error] */
const isPassing = (error) => error !== undefined && !(error.status >= 400 && error.status < 500);

/** @param {string} target @param {AbortSignal} signal */
async function fetchState(target, signal) {
    try {
        const response = await request("GET", target, { signal });
        const missing = response.headers.get("X-Warren-Missing-Nodes")?.split(", ") ?? [];
        const data = await readJson(response);
        answerTimes.set(Object(data), Date.parse(response.headers.get("Date") ?? ""));
        const since = response.headers.get("X-Warren-Complete-Since");
        completeSince.set(Object(data), since === "never" ? Infinity : Number(since));
        return { data, missing };
    } catch (error) {
        return { error: /** @type {import("./api.js").ApiError} */ (error), missing: [] };
    }
}
