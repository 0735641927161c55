// Looks through a queue or a stream without consuming from it, and acts on the messages that it finds.
import { change, path, request } from "../api.js";
import { capitalized, count, plural } from "../format.js";
import { Action } from "../ui/action.jsx";
import { Check, Field, Select } from "../ui/form.jsx";
import { Card } from "../ui/layout.jsx";
import { hasGroups } from "./message_groups.jsx";
import { Results, SearchForm, useLatestSearch } from "./message_search.jsx";
import { keeps, Replay } from "./replay.jsx";

/** @typedef {import("../ui/form.jsx").Form} Form */

const REASONS = Object.fromEntries(
    ["", "acknowledged", "rejected", "expired", "dropped", "purged"].map((r) => [r, capitalized(r) || "Any"]),
);
const STATES = {
    "": "Any",
    "ready": "Ready",
    "unacknowledged": "Unacknowledged",
    "delayed": "Delayed",
    "dead_letter": "Being dead-lettered",
};

/** @param {{target: string, ids: number[], isLog: boolean, isKept: boolean, onDone: () => void}} props */
function Changes({ target, ids, isLog, isKept, onDone }) {
    const filter = { ids: ids.join(",") };
    /** @param {string} verb @param {string} done @param {Record<string, string>} [more] */
    async function apply(verb, done, more) {
        const response = await change("POST", `${target}/${verb}`, { ...filter, ...more });
        const { removed } = await response.json();
        onDone();
        const rest =
            removed < ids.length ? " The others were gone, with a consumer, or had nowhere to go." : "";
        return `${done} ${removed} of ${plural(ids.length, "message")}.${rest}`;
    }
    const what = plural(ids.length, "message");
    const deletion = (
        <Action
            label="Delete ticked"
            title={`Delete ${what}?`}
            verb="Delete"
            tone="danger"
            run={() => apply("delete", "Deleted")}
        >
            <p>It cannot be undone.</p>
        </Action>
    );
    if (isLog || isKept) {
        return (
            <div className="actions">
                <Replay label="Replay ticked" {...{ what, filter, target, isLog, onDone }} />
                {isKept && deletion}
            </div>
        );
    }
    return (
        <div className="actions">
            <Action
                label="Move ticked"
                title={`Move ${what}`}
                verb="Move"
                run={(form) => apply("move", "Moved", { target: form.text("target") })}
            >
                <Field label="To the queue" name="target" required />
            </Action>
            <Action
                label="Redrive ticked"
                title={`Redrive ${what}?`}
                verb="Redrive"
                run={() => apply("redrive", "Redrove")}
            >
                <p>Each goes back to the queue that dead-lettered it.</p>
            </Action>
            {deletion}
        </div>
    );
}

/** `filter` is that of the latest search. @param {{target: string, name: string, filter: string}} props */
function RedriveAll({ target, name, filter }) {
    /** @param {Form} form */
    async function run(form) {
        const query = form.has("only_matches") ? `?${filter}` : "";
        const body = { trust_headers: form.has("trust_headers") };
        const { removed, skipped } = await (await change("POST", `${target}/redrive${query}`, body)).json();
        const rest =
            skipped > 0 ? ` Left ${plural(skipped, "message")} with no known queue to go back to.` : "";
        return `Redrove ${plural(removed, "message")}.${rest}`;
    }
    return (
        <Action label="Redrive all" title={`Redrive the dead letters in ${name}?`} verb="Redrive" run={run}>
            <p>
                Each goes back to the queue that dead-lettered it last. Other messages, and those that a
                consumer holds, stay here.
            </p>
            {filter && <Check label="Only those that match the search" name="only_matches" defaultChecked />}
            <Check label="Trust the x-death of messages that came from another broker" name="trust_headers" />
        </Action>
    );
}

/** @param {{queue: Queue}} props */
export function MoveMessages({ queue: { vhost, name, messages_ready: ready } }) {
    /** @param {Form} form */
    async function run(form) {
        const target = form.text("destination");
        const queue = path`queues/${vhost}/${target}`;
        const isMissing = await request("GET", `${queue}?columns=name`).then(
            () => false,
            (/** @type {import("../api.js").ApiError} */ error) => error.status === 404,
        );
        if (isMissing) {
            await change("PUT", queue, { durable: true });
        }
        const body = { target, state: "ready" };
        const response = await change("POST", path`queues/${vhost}/${name}/messages/move`, body);
        return `Moved ${plural((await response.json()).removed, "message")} to ${target}.`;
    }
    return (
        <Action label="Move messages" title={`Move the messages of ${name}`} verb="Move" run={run}>
            <p>This moves the ready messages (now {count(ready)}).</p>
            <Field label="To the queue" name="destination" required hint="It is declared if it is missing." />
        </Action>
    );
}

/** @param {{queue: Queue}} props */
function QueueFields({ queue }) {
    const states = keeps(queue) ? { ...STATES, "": "Any but kept", "kept": "Kept" } : STATES;
    return (
        <>
            {hasGroups(queue) && <Field label="Group" name="by_group" />}
            <Select label="State" name="by_state" options={states} />
            {keeps(queue) && <Select label="Kept after it was" name="by_reason" options={REASONS} />}
        </>
    );
}

/** @param {{queue: Queue, isLog?: boolean}} props */
export function Browse({ queue, isLog = false }) {
    const { vhost, name } = queue;
    const { number, filter, begin } = useLatestSearch();
    const target = path`queues/${vhost}/${name}/messages`;
    const isKept = filter.state === "kept" || "reason" in filter;
    const replay = number > 0 && (
        <Replay label="Replay matches" what="the matches of all pages" {...{ target, filter, isLog }} />
    );
    const redrive = <RedriveAll target={target} name={name} filter={`${new URLSearchParams(filter)}`} />;
    return (
        <Card title="Browse without consuming" action={isLog || isKept ? replay : redrive}>
            <SearchForm label="Browse" onSearch={begin}>
                {isLog && <Field label="From the offset" name="by_offset" placeholder="-20: the last 20" />}
                {!isLog && <QueueFields queue={queue} />}
            </SearchForm>
            {number > 0 && (
                <Results
                    key={number}
                    vhost={vhost}
                    target={target}
                    filter={{ ...filter, brief: "true" }}
                    actions={(ids, onDone) => <Changes {...{ target, ids, isLog, isKept, onDone }} />}
                />
            )}
        </Card>
    );
}
