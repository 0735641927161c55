// The replicas of one queue or stream, and how far each is behind the leader.
import { path } from "../api.js";
import { bytes, count, duration } from "../format.js";
import { usePoll } from "../poll.js";
import { useQueueType } from "../session.js";
import { Card, Loaded, State } from "../ui/layout.jsx";
import { Table } from "../ui/table.jsx";

/**
 * @typedef {{node: string, role: string, written?: number, committed?: number, term?: number,
 *     catchUp?: string}} Replica
 */

/** A replica that is down reports empty strings. @param {unknown} value */
const numberOf = (value) => (typeof value === "number" ? value : undefined);

/** @param {Table} row */
function catchUpOf(row) {
    const left = numberOf(row["Bytes Left"]);
    const seconds = numberOf(row["Seconds Left"]);
    if (left === undefined) return undefined;
    if (seconds === undefined) return `${bytes(left)} left`;
    const rate = bytes(numberOf(row["Bytes Per Second"]));
    return `${bytes(left)} left at ${rate}/s, about ${duration(seconds * 1000)}`;
}

/** @param {Table} row @returns {Replica} */
const ofQuorumQueue = (row) => ({
    node: String(row["Node Name"]),
    role: row["Raft State"] === "noproc" ? "down" : String(row["Raft State"]),
    written: numberOf(row["Last Written"]),
    committed: numberOf(row["Commit Index"]),
    term: numberOf(row.Term),
    catchUp: catchUpOf(row),
});

/** @param {Table} row @returns {Replica} */
const ofStream = (row) => ({
    node: String(row.node),
    role: String(row.role),
    written: numberOf(row.offset),
    committed: numberOf(row.committed_offset),
    term: numberOf(row.epoch),
});

/** @param {{replicas: Replica[], isStream: boolean}} props */
function ReplicaTable({ replicas, isStream }) {
    const end = replicas.find((r) => r.role === (isStream ? "writer" : "leader"))?.written;
    const lag = (/** @type {Replica} */ r) =>
        end === undefined || r.written === undefined ? undefined : Math.max(0, end - r.written);
    const position = isStream ? "offset" : "index";
    const sorted = [...replicas].sort((a, b) => a.node.localeCompare(b.node));
    const progress = { label: "Catching up", cell: (/** @type {Replica} */ r) => r.catchUp ?? "" };
    return (
        <Table
            rows={sorted}
            identify={(r) => [r.node]}
            empty="There are no replicas."
            columns={[
                { label: "Node", cell: (r) => r.node },
                { label: "Role", cell: (r) => <State state={r.role} /> },
                {
                    label: isStream ? "Lag in messages" : "Lag in entries",
                    isNumber: true,
                    cell: (r) => count(lag(r)),
                },
                { label: `Written ${position}`, isNumber: true, cell: (r) => count(r.written) },
                { label: `Committed ${position}`, isNumber: true, cell: (r) => count(r.committed) },
                { label: isStream ? "Epoch" : "Term", isNumber: true, cell: (r) => count(r.term) },
                ...(replicas.some((r) => r.catchUp) ? [progress] : []),
            ]}
        />
    );
}

/** @param {{queue: Queue}} props */
export function Replicas({ queue: { vhost, name, type, engine, members } }) {
    const isStream = useQueueType(type)?.stream_protocol ?? false;
    const kind = isStream ? "stream" : "quorum";
    /** @type {import("../poll.js").Polled<Table[]>} */
    const status = usePoll(engine === "solo" ? null : path`queues/${kind}/${vhost}/${name}/status`);
    return (
        <Card title="Replicas">
            {engine === "solo" ? (
                <p className="empty">This queue is not replicated. It is on {members[0]}.</p>
            ) : (
                <Loaded from={status}>
                    {(rows) => (
                        <ReplicaTable
                            replicas={rows.map(isStream ? ofStream : ofQuorumQueue)}
                            isStream={isStream}
                        />
                    )}
                </Loaded>
            )}
        </Card>
    );
}
