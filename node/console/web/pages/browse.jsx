// Looks through a queue without consuming from it, and deletes, moves or redrives its messages.
import { useState } from "react";
import { change, path } from "../api.js";
import { plural } from "../format.js";
import { IntervalContext, usePoll } from "../poll.js";
import { Action } from "../ui/action.jsx";
import { Check, Field, Form, Select } from "../ui/form.jsx";
import { Badge, Card, Loaded } from "../ui/layout.jsx";
import { LastDeath } from "./headers.jsx";
import { MessageView, SHOWN_BYTES } from "./messages.jsx";

const PAGE_SIZE = 20;
const PREVIEW_CHARACTERS = 200;
const STATES = {
    "": "Any",
    "ready": "Ready",
    "unacknowledged": "Unacknowledged",
    "delayed": "Delayed",
    "dead_letter": "Being dead-lettered",
};

/** @param {{target: string, ids: number[], onDone: () => void}} props */
function Changes({ target, ids, onDone }) {
    /** @param {string} verb @param {string} done @param {Record<string, string>} [more] */
    async function apply(verb, done, more) {
        const response = await change("POST", `${target}/${verb}`, { ids: ids.join(","), ...more });
        const { removed } = await response.json();
        onDone();
        const rest =
            removed < ids.length ? " The others were gone, with a consumer, or had nowhere to go." : "";
        return `${done} ${removed} of ${plural(ids.length, "message")}.${rest}`;
    }
    const what = plural(ids.length, "message");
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
            <Action
                label="Delete ticked"
                title={`Delete ${what}?`}
                verb="Delete"
                tone="danger"
                run={() => apply("delete", "Deleted")}
            >
                <p>It cannot be undone.</p>
            </Action>
        </div>
    );
}

/** `filter` is that of the latest search. @param {{target: string, name: string, filter: string}} props */
function RedriveAll({ target, name, filter }) {
    /** @param {Form} form */
    async function run(form) {
        const query = form.has("only_matches") ? `?${filter.slice(1)}` : "";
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

/** Each parameter in `filter` starts with "&". @param {{target: string, filter: string}} props */
function Results({ target, filter }) {
    const [cursors, setCursors] = useState(/** @type {number[]} */ ([]));
    const [ticked, setTicked] = useState(/** @type {number[]} */ ([]));
    const after = cursors.length > 0 ? `&after=${cursors.at(-1)}` : "";
    /** @type {import("../poll.js").Polled<{messages: StoredMessage[], next: number | null}>} */
    const polled = usePoll(`${target}?limit=${PAGE_SIZE}&truncate=${SHOWN_BYTES}${filter}${after}`);
    const toggle = (/** @type {number} */ id) =>
        setTicked(ticked.includes(id) ? ticked.filter((other) => other !== id) : [...ticked, id]);
    /** @param {number[]} to */
    function turn(to) {
        setCursors(to);
        setTicked([]);
    }
    return (
        <Loaded from={polled}>
            {({ messages, next }) => (
                <>
                    {messages.length === 0 && (
                        <p className="empty">
                            {next === null ? "No message matches." : "No match so far. Go on with Next."}
                        </p>
                    )}
                    {messages.map((message) => (
                        <div key={message.id} className="stored">
                            <input
                                type="checkbox"
                                aria-label={`Tick message ${message.id}`}
                                checked={ticked.includes(message.id)}
                                onChange={() => toggle(message.id)}
                            />
                            <details>
                                <summary>
                                    <Badge>{message.state.replace("_", " ")}</Badge>
                                    <LastDeath message={message} />{" "}
                                    <code>{message.payload.slice(0, PREVIEW_CHARACTERS)}</code>
                                </summary>
                                <MessageView message={message} />
                            </details>
                        </div>
                    ))}
                    <div className="pager">
                        <span className="muted">Page {cursors.length + 1}</span>
                        {ticked.length > 0 && (
                            <Changes target={target} ids={ticked} onDone={() => setTicked([])} />
                        )}
                        <button disabled={cursors.length === 0} onClick={() => turn(cursors.slice(0, -1))}>
                            Previous
                        </button>
                        <button
                            disabled={next === null}
                            onClick={() => next !== null && turn([...cursors, next])}
                        >
                            Next
                        </button>
                    </div>
                </>
            )}
        </Loaded>
    );
}

/**
 * A search reads the whole queue at worst, so it is not repeated at intervals.
 * @param {Named & {hasGroups?: boolean}} queue
 */
export function Browse({ vhost, name, hasGroups }) {
    const [search, setSearch] = useState({ number: 0, filter: "" });
    const target = path`queues/${vhost}/${name}/messages`;

    /** @param {React.FormEvent<HTMLFormElement>} event */
    function submit(event) {
        event.preventDefault();
        const form = new Form(event.currentTarget);
        const given = ["routing_key", "header", "group", "state"].filter((field) => form.text(`by_${field}`));
        setSearch({
            number: search.number + 1,
            filter: given.map((field) => path`&${field}=${form.text(`by_${field}`)}`).join(""),
        });
    }

    return (
        <Card
            title="Browse without consuming"
            action={<RedriveAll target={target} name={name} filter={search.filter} />}
        >
            <form className="search" onSubmit={submit}>
                <Field label="Routing key" name="by_routing_key" />
                <Field label="Header" name="by_header" placeholder="name=value" />
                {hasGroups && <Field label="Group" name="by_group" />}
                <Select label="State" name="by_state" options={STATES} />
                <button>Browse</button>
            </form>
            <IntervalContext.Provider value={0}>
                {search.number > 0 && <Results key={search.number} target={target} filter={search.filter} />}
            </IntervalContext.Provider>
        </Card>
    );
}
