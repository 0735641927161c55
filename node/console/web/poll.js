// Keeps answers of the API fresh, and samples them for charts because the API has no history.
import { createContext, useContext, useEffect, useState } from "react";
import { events, request } from "./api.js";
import { rate } from "./format.js";

export const HISTORY_MS = 10 * 60 * 1000;
const TIMEOUT_MS = 30 * 1000;

/** The seconds between two requests. 0 pauses. */
export const IntervalContext = createContext(5);

/**
 * @template Data
 * @typedef {object} Polled
 * @property {Data} [data] The last good answer. It stays while the node is unavailable.
 * @property {import("./api.js").ApiError} [error]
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
            const next = await fetchState(target, own.signal);
            if (own === current) {
                setState((last) => (isPassing(next.error) ? { ...last, error: next.error } : next));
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
        return { data: await response.json(), missing };
    } catch (error) {
        return { error: /** @type {import("./api.js").ApiError} */ (error), missing: [] };
    }
}

/** @typedef {{time: number, values: Record<string, number | undefined>}} Sample */

/** Records a sample whenever `flow` is a new object. @param {Flow | undefined} flow */
export function useHistory(flow) {
    const [history, setHistory] = useState(/** @type {Sample[]} */ ([]));
    useEffect(() => {
        if (flow) {
            const time = Date.now();
            const values = {
                ready: flow.messages_ready,
                unacked: flow.messages_unacknowledged,
                publish: rate(flow.message_stats, "publish"),
                deliver: rate(flow.message_stats, "deliver_get"),
                ack: rate(flow.message_stats, "ack"),
            };
            setHistory((old) => [...old.filter((s) => s.time > time - HISTORY_MS), { time, values }]);
        }
    }, [flow]);
    return history;
}
