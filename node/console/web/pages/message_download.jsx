// Saves messages as JSON lines. A body is a JSON string there, and so neither markup nor a formula.
import { useState } from "react";
import { printJson } from "../exact_json.js";
import { count, plural } from "../format.js";
import { saveFile } from "../save_file.js";
import { collect, COLLECTED_MAX } from "../search.js";
import { Action } from "../ui/action.jsx";
import { FilterSummary } from "./message_search.jsx";
import { SHOWN_BYTES } from "./messages.jsx";

const BODY_BYTES_MAX = 16 << 20; // The most that a node gives.

/** @typedef {import("../search.js").Search} Search */

/** @param {StoredMessage[]} messages @param {number} most */
const cutCount = (messages, most) => messages.filter((message) => message.payload_bytes > most).length;

/** What the file lacks, as sentences. @param {Search} search */
function gapsOf({ messages, next, unreadable, unsearched, undecoded = 0, queues_denied: denied = 0 }) {
    const cut = cutCount(messages, BODY_BYTES_MAX);
    return [
        next !== null && "That is as much as one download takes, so narrow the search for the rest.",
        cut > 0 && `The body is cut short in ${plural(cut, "message")}.`,
        unreadable > 0 && `Could not read ${plural(unreadable, "message")}.`,
        undecoded > 0 && `Could not decompress and search ${count(undecoded)} bodies.`,
        denied > 0 && `Left out ${plural(denied, "queue")} that you may not read.`,
        unsearched.length > 0 && `Could not search ${plural(unsearched.length, "queue")}.`,
    ].flatMap((gap) => gap || []);
}

/** @param {StoredMessage[]} messages @param {string} name Of the queue or the vhost. */
function save(messages, name) {
    const lines = messages.map((message) => `${printJson(message)}\n`);
    const plainName = name.replace(/[^\w-]+/g, "_").replace(/^_|_$/g, "").slice(0, 100);
    const content = new Blob(lines, { type: "application/x-ndjson" });
    saveFile(content, `messages${plainName && `-${plainName}`}.jsonl`);
    return `Downloaded ${plural(messages.length, "message")}.`;
}

/**
 * Reads the matches of all pages again, with their whole bodies.
 * @param {{name: string, source: string, filter: import("../search.js").Filter}} props
 */
export function DownloadMatches({ name, source, filter }) {
    const [progress, setProgress] = useState("");
    /** @type {import("../ui/action.jsx").ActionProps["run"]} */
    async function run(_, { signal }) {
        const search = await collect(`${source}&truncate=${BODY_BYTES_MAX}`, signal, (read) =>
            setProgress(`Read ${plural(read.messages.length, "message")} so far…`),
        ).finally(() => setProgress(""));
        signal.throwIfAborted();
        return { text: save(search.messages, name), details: gapsOf(search) };
    }
    const title = "Download the matches of all pages";
    return (
        <Action label="Download" title={title} run={run} stopped="Cancelled the download.">
            <p>
                The file has a line of JSON for each message, with its properties and its whole body. It
                takes up to {plural(COLLECTED_MAX, "message")}.
            </p>
            <FilterSummary filter={filter} />
            {progress && <p role="status">{progress}</p>}
        </Action>
    );
}

/**
 * Saves messages that may no longer be in their queue.
 * @param {{name: string, messages: StoredMessage[]}} props
 */
export function DownloadListed({ name, messages }) {
    const cut = cutCount(messages, SHOWN_BYTES);
    return (
        <Action label="Download" title="Download the list" run={async () => save(messages, name)}>
            <p>The file has a line of JSON for each listed message (now {count(messages.length)}).</p>
            {cut > 0 && <p>The body is cut short in {plural(cut, "message")}.</p>}
        </Action>
    );
}
