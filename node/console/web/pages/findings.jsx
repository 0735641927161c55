// What `warrenctl doctor` finds. A finding takes one line until it is opened.
import { useState } from "react";
import { exchangeSegment } from "../api.js";
import { count, exchangeName } from "../format.js";
import { usePoll } from "../poll.js";
import { href } from "../router.js";
import { useSession } from "../session.js";
import { Card, Loaded, ShortName } from "../ui/layout.jsx";
import { SilenceFinding, Silences } from "./silences.jsx";

const TONES = { critical: "bad", warning: "warn", note: "note" };
const LINES_AT_FIRST = 4;

/**
 * The label and the address of the page about a finding's object, if this user has such a page.
 * @param {Finding} finding @param {import("../session.js").Session["may"]} may
 * @returns {[string, string] | undefined}
 */
function pageOf({ check, object: { kind, vhost = "", name = "" }, link_kind: linkKind }, may) {
    if (kind === "queue") {
        return [name, href("queues", vhost, name)];
    }
    if (kind === "exchange") {
        return [exchangeName(name), href("exchanges", vhost, exchangeSegment(name))];
    }
    if (check === "over_quota") {
        return ["Quotas", href("quotas")];
    }
    if (check === "default_password") {
        return may("administrator") ? ["Users", href("users")] : undefined;
    }
    if (!may("monitoring")) {
        return undefined;
    }
    if (kind === "link") {
        return [name, href(linkKind === "shovel" ? "shovels" : "federation")];
    }
    if (check === "auth_backend") {
        return ["Authentication", href("authentication")];
    }
    if (["events_dropped", "event_vhost_missing", "trace_incomplete", "tracing"].includes(check)) {
        return ["Events and tracing", href("tracing")];
    }
    if (kind === "node") {
        return [name, href("nodes", name)];
    }
    return kind === "zone" || ["no_majority", "unbalanced"].includes(check)
        ? ["Cluster map", href("map")]
        : ["Nodes", href("nodes")];
}

/** @param {{finding: Finding, hasLink: boolean}} props */
function FindingLine({ finding, hasLink }) {
    const { may } = useSession();
    const { severity, problem, fix, objects = [], consumer, silenced } = finding;
    const page = hasLink && pageOf(finding, may);
    return (
        <li className={`finding ${silenced ? "note" : TONES[severity]}`}>
            <details>
                <summary>
                    <b>{silenced ? "silenced" : severity}</b> {problem}
                </summary>
                <p>Fix: {fix}</p>
                {objects.length > 1 && (
                    <ul className="links" aria-label="Queues">
                        {objects.map(({ vhost = "", name = "" }) => (
                            <li key={href(vhost, name)}>
                                <ShortName name={name} to={href("queues", vhost, name)} />
                            </li>
                        ))}
                    </ul>
                )}
                <div className="actions">
                    {may("administrator") && !silenced && <SilenceFinding finding={finding} />}
                    {consumer && may("monitoring") && (
                        <a href={href("connections", consumer.connection_name)}>The consumer's connection</a>
                    )}
                    <code className="muted">{finding.check}</code>
                </div>
            </details>
            {page && <ShortName name={page[0]} to={page[1]} />}
        </li>
    );
}

/**
 * The key leaves out the text, whose numbers change, so that an open finding stays open.
 * @param {{findings: Finding[], hasLinks?: boolean}} props
 */
export function FindingList({ findings, hasLinks = true }) {
    const subjects = findings.map((f) => JSON.stringify([f.check, f.object, f.peer]));
    const keys = subjects.map((s, i) => s + subjects.slice(0, i).filter((other) => other === s).length);
    return (
        <ul className="findings" aria-label="Findings">
            {findings.map((finding, i) => (
                <FindingLine key={keys[i]} finding={finding} hasLink={hasLinks} />
            ))}
        </ul>
    );
}

function Silenced() {
    const { may } = useSession();
    /** @type {import("../poll.js").Polled<Health>} */
    const answer = usePoll("health/findings?all=true");
    return (
        <>
            <Loaded from={answer}>
                {({ findings }) => <FindingList findings={findings.filter((f) => f.silenced)} />}
            </Loaded>
            {may("monitoring") && <Silences />}
        </>
    );
}

/** The overview's card. The most severe findings come first. */
export function Findings() {
    const { may } = useSession();
    /** @type {import("../poll.js").Polled<Health>} */
    const answer = usePoll("health/findings");
    const [showsAll, setShowsAll] = useState(false);
    const [showsSilenced, setShowsSilenced] = useState(false);
    const { findings = [], silenced = 0 } = answer.data ?? {};
    const buttons = (
        <div className="actions small">
            {findings.length > LINES_AT_FIRST && (
                <button aria-expanded={showsAll} onClick={() => setShowsAll(!showsAll)}>
                    {showsAll ? "Show fewer" : `Show all ${count(findings.length)}`}
                </button>
            )}
            {(silenced > 0 || may("monitoring")) && (
                <button aria-expanded={showsSilenced} onClick={() => setShowsSilenced(!showsSilenced)}>
                    {silenced > 0 ? `${count(silenced)} silenced` : "Silences"}
                </button>
            )}
        </div>
    );
    return (
        <Card title="Health" action={buttons}>
            <Loaded from={answer}>
                {() =>
                    findings.length === 0 ? (
                        <p className="padded muted">No problems found.</p>
                    ) : (
                        <FindingList findings={showsAll ? findings : findings.slice(0, LINES_AT_FIRST)} />
                    )
                }
            </Loaded>
            {showsSilenced && <Silenced />}
        </Card>
    );
}
