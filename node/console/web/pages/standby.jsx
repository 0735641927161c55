// The vhosts that are a standby or have one, and starting and promoting a standby.
import { change, path } from "../api.js";
import { bytes, duration, localTime } from "../format.js";
import { usePoll } from "../poll.js";
import { useSession } from "../session.js";
import { Action } from "../ui/action.jsx";
import { Check, Field } from "../ui/form.jsx";
import { Card, Heading, Loaded, State } from "../ui/layout.jsx";
import { Table } from "../ui/table.jsx";
import { twoLines } from "./link_parts.jsx";

/** @typedef {import("../ui/form.jsx").Form} Form */

/** @param {Standby} standby */
const recoveryPoint = ({ recovery_point_ms: at }) => (at ? localTime(at) : "none yet");

/** @param {Standby} standby */
const isOver = ({ state }) => ["promoting", "promoted", "handed_over"].includes(state);

function Start() {
    /** @param {Form} form */
    async function run(form) {
        await change("PUT", path`standby/${form.text("vhost")}`, {
            uri: form.text("uri").split(/\s+/).filter(Boolean),
            exclude: form.text("exclude"),
            interval: Number(form.text("interval")),
            replace: form.has("replace"),
            overwrite: form.has("overwrite"),
        });
        return `${form.text("vhost")} is a standby.`;
    }
    return (
        <Action label="Start a standby" verb="Start" run={run}>
            <Field
                label="Virtual host here"
                name="vhost"
                required
                hint="It is created if needed, and closed to clients. A standby gets these options."
            />
            <Field
                label="URI of the primary"
                name="uri"
                required
                placeholder="amqps://user:password@host/vhost"
                hint="The user is an administrator there. Separate the URIs of several nodes with spaces."
            />
            <Field label="Excluded queues" name="exclude" hint="A regular expression." />
            <Field label="Interval in seconds" name="interval" type="number" step="any" defaultValue={1} />
            <Check label="Displace the present standby of the primary" name="replace" />
            <Check label="Delete the queues here, with their messages" name="overwrite" />
        </Action>
    );
}

/** @param {{standby: Standby}} props */
function Promote({ standby }) {
    /** @param {Form} form */
    async function run(form) {
        await change("POST", path`standby/${standby.vhost}/promote`, {
            force: form.has("force"),
            accept_incomplete: form.has("accept_incomplete"),
            skip_offsets: Number(form.text("skip_offsets")),
        });
        return `${standby.vhost} is open here.`;
    }
    return (
        <Action label="Promote" title={`Promote ${standby.vhost}?`} tone="danger" run={run}>
            <p>The primary closes its connections and hands over, and the virtual host opens here.</p>
            <Check
                label={`Force it, and give up what came after the recovery point (${recoveryPoint(standby)})`}
                name="force"
            />
            <Check label="Accept that messages are missing or left behind" name="accept_incomplete" />
            <Field
                label="Offsets to skip"
                name="skip_offsets"
                type="number"
                min={0}
                hint="A forced promotion can leave this gap in every stream."
            />
        </Action>
    );
}

/** @param {{standby: Standby}} props */
function Recopy({ standby: { vhost, queue } }) {
    /** @param {Form} form */
    async function run(form) {
        await change("POST", path`standby/${vhost}/recopy`, { queue: form.text("queue") || undefined });
        return `Copying ${form.text("queue") || vhost} again.`;
    }
    return (
        <Action label="Copy again" title={`Copy again in ${vhost}?`} tone="danger" run={run}>
            <p>This deletes the copy, with any messages that the primary has lost. Back it up first.</p>
            <Field label="Queue" name="queue" defaultValue={queue} hint="Leave it empty for all queues." />
        </Action>
    );
}

/** @param {{standby: Standby}} props */
function Controls({ standby }) {
    const { vhost, role, state, peer } = standby;
    if (role === "standby" && !isOver(standby)) {
        return (
            <>
                <Promote standby={standby} />
                {["stalled", "diverged"].includes(state) && <Recopy standby={standby} />}
            </>
        );
    }
    const forget = () => change("DELETE", path`standby/${vhost}`).then(() => `${vhost} has no other site.`);
    return ["promoting", "handing_over", "handed_over"].includes(state) ? null : (
        <Action label="Forget" title={`Forget ${peer}?`} tone="danger" run={forget}>
            <p>The two sites stop talking to each other. Each keeps its messages.</p>
        </Action>
    );
}

/** @param {{standby: Standby}} props */
function Remarks({ standby: { last_error: error, exclude, notices } }) {
    return (
        <>
            {error}
            {[...(exclude ? [`Excluded: ${exclude}`] : []), ...notices].map((notice) => (
                <div key={notice} className="muted">
                    {notice}
                </div>
            ))}
        </>
    );
}

export function StandbyPage() {
    const { may } = useSession();
    /** @type {import("../poll.js").Polled<Standby[]>} */
    const polled = usePoll("standby");
    /** @type {import("../ui/table.jsx").Column<Standby>[]} */
    const columns = [
        {
            label: "Virtual host",
            className: "long-text",
            cell: (s) => twoLines(<b>{s.vhost}</b>, `${s.role} of ${s.peer}`),
        },
        {
            label: "State",
            cell: (s) => twoLines(<State state={s.state} />, s.incomplete ? "incomplete" : ""),
        },
        { label: "Recovery point", cell: recoveryPoint },
        {
            label: "Behind",
            isNumber: true,
            cell: (s) => !isOver(s) && twoLines(duration(s.lag_seconds * 1000), bytes(s.bytes_behind)),
        },
        { label: "Last error and notices", className: "long-text", cell: (s) => <Remarks standby={s} /> },
        { label: "", isHidden: !may("administrator"), cell: (s) => <Controls standby={s} /> },
    ];
    return (
        <>
            <Heading title="Standby sites" note="A standby follows a virtual host of another cluster.">
                {may("administrator") && <Start />}
            </Heading>
            <Card>
                <Loaded from={polled}>
                    {(rows) => (
                        <Table
                            rows={rows}
                            columns={columns}
                            identify={(s) => [s.vhost]}
                            empty="No virtual host is a standby or has one."
                        />
                    )}
                </Loaded>
            </Card>
        </>
    );
}
