// Replays what a search of a vhost has found, which may lie in several queues and streams.
import { useEffect, useRef, useState } from "react";
import { count, plural } from "../format.js";
import { isReplayable, planReplay, replayPart } from "../replay_plan.js";
import { collect, COLLECTED_MAX } from "../search.js";
import { Action, TYPING_PAUSE_MS } from "../ui/action.jsx";
import { Field } from "../ui/form.jsx";
import { Notice } from "../ui/layout.jsx";
import { Shortfalls } from "./message_results.jsx";
import { FilterSummary } from "./message_search.jsx";
import { AcceptLoss, STOPPED } from "./replay.jsx";

/** @typedef {import("../replay_plan.js").Part} Part */
/** @typedef {import("../search.js").Search} Search */

/**
 * What the dialog shows, for its button. `parts` is undefined until the plan is complete.
 * @typedef {React.MutableRefObject<{parts?: Part[], hasRun?: boolean}>} Shown
 */

/** Such as "3–7, 9". @param {number[]} ids They ascend. */
function rangesOf(ids) {
    const firsts = ids.filter((id, i) => ids[i - 1] !== id - 1);
    const lasts = ids.filter((id, i) => ids[i + 1] !== id + 1);
    return firsts.map((first, i) => (first === lasts[i] ? `${first}` : `${first}–${lasts[i]}`)).join(", ");
}

/** @param {Part[]} parts */
const totalOf = (parts) => parts.reduce((total, part) => total + part.planned, 0);

/** @param {{part: Part}} props */
function PlannedPart({ part: { queue, ids, to, planned, remark } }) {
    const share = planned < ids.length ? `${count(planned)} of ${count(ids.length)}` : count(planned);
    return (
        <li>
            <b>{share}</b> from <b>{queue}</b>
            {planned > 0 && (
                <>
                    {" "}
                    to <b>{to}</b>
                </>
            )}{" "}
            <span className="muted">
                ({ids.length === 1 ? "id" : "ids"} {rangesOf(ids)})
            </span>
            {remark && <div className="remark">{remark}</div>}
        </li>
    );
}

/**
 * The target's field, and the plan that follows it. `messages` is undefined while they are being collected.
 * @param {{vhost: string, messages: StoredMessage[] | undefined, shown: Shown}} props
 */
function Plan({ vhost, messages, shown }) {
    const [to, setTo] = useState("");
    const [acceptsLoss, setAcceptsLoss] = useState(false);
    const [parts, setParts] = useState(/** @type {Part[] | undefined} */ (undefined));
    useEffect(() => {
        shown.current = {};
    }, []);
    useEffect(() => {
        const planning = new AbortController();
        const { signal } = planning;
        /** @param {Part[] | undefined} planned */
        function show(planned) {
            shown.current.parts = planned;
            setParts(planned);
        }
        async function run() {
            const planned = messages && (await planReplay(messages, { vhost, to, acceptsLoss, signal }));
            if (!signal.aborted) {
                show(planned);
            }
        }
        show(undefined);
        const timer = setTimeout(run, TYPING_PAUSE_MS);
        return () => {
            clearTimeout(timer);
            planning.abort();
        };
    }, [vhost, messages, to, acceptsLoss]);
    const waiting = messages?.filter((message) => !isReplayable(message)).length ?? 0;
    return (
        <>
            <p>Consumers get a copy of each, with the header x-replayed-from. The originals stay.</p>
            <Field
                label="To the queue"
                name="to"
                hint="Leave it empty to replay kept messages into their own queues."
                onChange={(event) => setTo(event.currentTarget.value)}
            />
            <AcceptLoss onChange={(event) => setAcceptsLoss(event.currentTarget.checked)} />
            {messages && (
                <p role="status">
                    {parts ? `This would replay ${plural(totalOf(parts), "message")}.` : "Counting…"}
                    {waiting > 0 &&
                        ` It leaves out ${plural(waiting, "message")} that no consumer has finished yet.`}
                </p>
            )}
            <ul className="plan" aria-label="Plan">
                {parts?.map((part) => <PlannedPart key={part.queue} part={part} />)}
            </ul>
        </>
    );
}

/**
 * Replays one queue after another, and stops at the first that falls short of its plan.
 * @param {string} vhost @param {Shown} shown @param {AbortSignal} signal
 */
async function replayShown(vhost, { current }, signal) {
    const parts = current.parts?.filter((part) => part.planned > 0);
    if (current.hasRun) {
        throw new Error("This replay has run, and a second run would repeat its copies.");
    }
    if (!parts?.length) {
        throw new Error(parts ? "There is nothing to replay." : "Wait until the plan is shown.");
    }
    current.hasRun = true;
    let total = 0;
    for (const [i, part] of parts.entries()) {
        try {
            const { replayed } = await replayPart(vhost, part, signal);
            if (replayed < part.planned) {
                throw new Error(`Only ${count(replayed)} of ${count(part.planned)} were copied.`);
            }
            total += replayed;
        } catch (failure) {
            const later = parts.slice(i + 1).map(({ queue }) => queue);
            const sentences = [
                i > 0 && `Replayed ${plural(total, "message")} from ${plural(i, "queue")}.`,
                `Stopped at ${part.queue}: ${/** @type {Error} */ (failure).message}`,
                later.length > 0 && `Nothing was replayed from ${later.join(", ")}.`,
            ];
            throw new Error(sentences.filter(Boolean).join("\n"), { cause: failure });
        }
    }
    return `Replayed ${plural(total, "message")}.`;
}

/** @param {{vhost: string, messages: StoredMessage[], onDone: () => void}} props */
export function ReplayTicked({ vhost, messages, onDone }) {
    const shown = useRef({});
    /** @type {import("../ui/action.jsx").ActionProps["run"]} */
    async function run(_, { signal }) {
        const outcome = await replayShown(vhost, shown, signal);
        onDone();
        return outcome;
    }
    const title = "Replay the ticked messages?";
    return (
        <Action label="Replay ticked" title={title} verb="Replay" run={run} stopped={STOPPED}>
            <Plan {...{ vhost, messages, shown }} />
        </Action>
    );
}

/**
 * Runs the search to its end, once, so that the plan has the ids of its matches and of no later ones.
 * @param {{vhost: string, source: string, shown: Shown}} props
 */
function PlanOfSearch({ vhost, source, shown }) {
    const [search, setSearch] = useState(/** @type {Search | undefined} */ (undefined));
    const [error, setError] = useState("");
    useEffect(() => {
        const searching = new AbortController();
        collect(`${source}&truncate=0`, searching.signal, setSearch).then(setSearch, (failure) =>
            setError(failure.message),
        );
        return () => searching.abort();
    }, [source]);
    const isComplete = search?.next === null;
    const tooMany = search?.state === "done" && !isComplete;
    const searching = `Searching, with ${plural(search?.messages.length ?? 0, "message")} so far…`;
    return (
        <>
            {search && <Shortfalls search={search} />}
            <Plan vhost={vhost} messages={isComplete ? search.messages : undefined} shown={shown} />
            {error && <Notice>{error}</Notice>}
            {tooMany && <Notice>This takes up to {count(COLLECTED_MAX)} matches. Narrow the search.</Notice>}
            {!isComplete && !error && !tooMany && <p role="status">{searching}</p>}
        </>
    );
}

/** @param {{vhost: string, source: string, filter: import("../search.js").Filter}} props */
export function ReplayFound({ vhost, source, filter }) {
    const shown = useRef({});
    const title = "Replay the matches of all pages?";
    return (
        <Action
            label="Replay matches"
            title={title}
            verb="Replay"
            run={(_, { signal }) => replayShown(vhost, shown, signal)}
            stopped={STOPPED}
        >
            <FilterSummary filter={filter} />
            <PlanOfSearch {...{ vhost, source, shown }} />
        </Action>
    );
}
