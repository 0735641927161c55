// The results of a search for messages: page by page, or as they arrive.
import { useState } from "react";
import { FOLLOWED_MAX, useFollow } from "../follow.js";
import { count, plural } from "../format.js";
import { useSearch } from "../search.js";
import { zonedTime } from "../time_zone.js";
import { Notice } from "../ui/layout.jsx";
import { DownloadListed, DownloadMatches } from "./message_download.jsx";
import { FieldChoice, keyOf, MessageTable } from "./message_table.jsx";
import { SHOWN_BYTES } from "./messages.jsx";

/** @typedef {import("../search.js").Search} Search */

/**
 * @typedef {object} ResultsProps
 * @property {string} vhost
 * @property {string} name Of the queue or the vhost, for the downloaded file.
 * @property {string} source The path and the query of the search.
 * @property {import("./message_search.jsx").AddressedSearch} address
 */

/** @param {string} time As the node writes it. */
const shownTime = (time) => zonedTime(Date.parse(time));

/** @param {Search} search */
function progress({ state, searched, queues_done: done, queues_total: total, since, until }) {
    const queues = total === undefined ? "" : ` and ${count(done)} of ${plural(total, "queue")}`;
    const end = { running: " so far…", stopped: ", and stopped", failed: "", done: "" }[state];
    const times = `${since ? ` from ${shownTime(since)}` : ""}${until ? ` until ${shownTime(until)}` : ""}`;
    return `searched ${plural(searched, "message")}${queues}${times}${end}`;
}

/** @param {{search: Search}} props */
export function Shortfalls({ search }) {
    const { error, unreadable, unsearched, undecoded = 0, queues_denied: denied = 0, missed = 0 } = search;
    const history = search.history_since;
    return (
        <>
            {error && <Notice>{error}</Notice>}
            {unreadable > 0 && <Notice tone="warn">Could not read {plural(unreadable, "message")}.</Notice>}
            {undecoded > 0 && (
                <Notice tone="warn">Could not decompress and search {count(undecoded)} bodies.</Notice>
            )}
            {denied > 0 && (
                <Notice tone="warn">Left out {plural(denied, "queue")} that you may not read.</Notice>
            )}
            {missed > 0 && (
                <Notice tone="warn">Missed {plural(missed, "message")}, which had left too soon.</Notice>
            )}
            {search.may_have_missed && <Notice tone="warn">This list may lack some messages.</Notice>}
            {history && <Notice tone="warn">The history is complete only from {shownTime(history)}.</Notice>}
            {unsearched.map(({ queue, reason }) => (
                <Notice key={queue} tone="warn">
                    Could not search <bdi>{queue}</bdi>: {reason}
                </Notice>
            ))}
        </>
    );
}

/**
 * @param {ResultsProps & {actions: (ticked: StoredMessage[], untick: () => void) => React.ReactNode}} props
 */
export function Results({ vhost, name, source, address, actions }) {
    const { filter, field, cursors } = address;
    const [ticked, setTicked] = useState(/** @type {StoredMessage[]} */ ([]));
    const [search, stop] = useSearch(`${source}&truncate=${SHOWN_BYTES}`, cursors.at(-1));
    const { messages, next, state } = search;
    /** @param {StoredMessage} message */
    function tick(message) {
        const others = ticked.filter((other) => keyOf(other) !== keyOf(message));
        const isTicked = others.length < ticked.length;
        return (
            <input
                type="checkbox"
                aria-label={`Tick message ${message.id}${message.queue ? ` of ${message.queue}` : ""}`}
                checked={isTicked}
                onChange={() => setTicked(isTicked ? others : [...others, message])}
            />
        );
    }
    const turn = address.setCursors;
    return (
        <div className="results">
            <div className="toolbar">
                <FieldChoice messages={messages} field={field} onChange={address.setField} />
                <DownloadMatches {...{ name, source, filter }} />
            </div>
            <Shortfalls search={search} />
            {messages.length === 0 && state === "done" && <p className="empty">No message matches.</p>}
            <MessageTable {...{ vhost, messages, filter, field, tick }} />
            <div className="pager">
                <span className="muted" role="status">
                    Page {cursors.length + 1}: {progress(search)}
                </span>
                {ticked.length > 0 && (
                    <button onClick={() => setTicked([])}>Untick all {count(ticked.length)}</button>
                )}
                {ticked.length > 0 && actions(ticked, () => setTicked([]))}
                {state === "running" && <button onClick={stop}>Stop</button>}
                <button disabled={cursors.length === 0} onClick={() => turn(cursors.slice(0, -1))}>
                    Previous
                </button>
                {state !== "running" && (
                    <button
                        disabled={next === null || next === undefined || `${next}` === cursors.at(-1)}
                        onClick={() => turn([...cursors, `${next}`])}
                    >
                        Next
                    </button>
                )}
            </div>
        </div>
    );
}

/**
 * A followed message may have been consumed already, so the rows have no state and cannot be ticked.
 * @param {ResultsProps} props
 */
export function Followed({ vhost, name, source, address }) {
    const { filter, field } = address;
    const [isPaused, setPaused] = useState(false);
    const search = useFollow(`${source}&truncate=${SHOWN_BYTES}`, isPaused);
    const { messages, state, cursor } = search;
    const activity = isPaused ? "Paused" : cursor === undefined ? "Starting…" : "Following…";
    return (
        <div className="results">
            <div className="toolbar">
                <FieldChoice messages={messages} field={field} onChange={address.setField} />
                <span className="muted" role="status">
                    {state === "failed" ? "Stopped" : activity}
                    {messages.length === FOLLOWED_MAX && ` (the newest ${FOLLOWED_MAX} are listed)`}
                </span>
                {state !== "failed" && (
                    <button onClick={() => setPaused(!isPaused)}>
                        {isPaused ? "Go on" : "Pause the list"}
                    </button>
                )}
                <DownloadListed name={name} messages={messages} />
            </div>
            <Shortfalls search={search} />
            {messages.length === 0 && cursor !== undefined && <p className="empty">No message so far.</p>}
            <MessageTable {...{ vhost, messages, filter, field }} hidesStates />
        </div>
    );
}
