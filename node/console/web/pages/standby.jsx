// The vhosts that are a standby or have one, and starting and promoting a standby.
import { bytes, duration, localTime } from "../format.js";
import { usePoll } from "../poll.js";
import { useSession } from "../session.js";
import { Card, Heading, Loaded, State } from "../ui/layout.jsx";
import { Table } from "../ui/table.jsx";
import { twoLines } from "./link_parts.jsx";
import { Controls, isOver, StartStandby } from "./standby_actions.jsx";

/** @param {Standby} standby */
const recoveryPoint = ({ recovery_point_ms: at }) => (at ? localTime(at) : "none yet");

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
    /** @type {import("../poll.js").Polled<{name: string, state: string}[]>} */
    const { data: vhosts } = usePoll("vhosts?columns=name,state");
    // The status of a primary that was closed by hand tells only of its link.
    const closed = new Set(vhosts?.filter(({ state }) => state === "closed").map(({ name }) => name));
    const withClosing = (/** @type {Standby} */ s) =>
        s.role === "primary" && closed.has(s.vhost) ? { ...s, state: "closed" } : s;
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
                {may("administrator") && <StartStandby />}
            </Heading>
            <Card>
                <Loaded from={polled}>
                    {(rows) => (
                        <Table
                            rows={rows.map(withClosing)}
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
