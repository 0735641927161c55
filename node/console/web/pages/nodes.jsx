import { bytes, count, duration, UNKNOWN } from "../format.js";
import { usePoll } from "../poll.js";
import { useSession } from "../session.js";
import { Card, Facts, Heading, Loaded, Notice, State } from "../ui/layout.jsx";
import { Table } from "../ui/table.jsx";

/** @param {{node: ClusterNode}} props */
export function NodeState({ node }) {
    const alarm = (node.mem_alarm && "memory alarm") || (node.disk_free_alarm && "disk alarm");
    return (
        <State state={node.running ? alarm || (node.being_drained ? "maintenance" : "running") : "down"} />
    );
}

/** @param {{nodes: ClusterNode[]}} props */
export function NodeAlarms({ nodes }) {
    return (
        <>
            {nodes
                .filter((node) => node.mem_alarm || node.disk_free_alarm)
                .map((node) => (
                    <Notice key={node.name}>
                        <b>{node.name}</b> is short of {node.mem_alarm ? "memory" : "disk space"}. Publishers
                        are blocked until that is resolved.
                    </Notice>
                ))}
        </>
    );
}

/** @param {number | undefined} used @param {number | undefined} limit @param {typeof count} format */
function usage(used, limit, format) {
    return used === undefined || !limit ? (
        format(used)
    ) : (
        <span className="usage">
            <span>
                {format(used)} <span className="muted">of {format(limit)}</span>
            </span>
            <progress value={used} max={limit} className={used > 0.8 * limit ? "high" : ""} aria-hidden />
        </span>
    );
}

/** @param {{nodes: ClusterNode[]}} props */
export function NodeTable({ nodes }) {
    return (
        <Table
            rows={nodes}
            identify={(n) => [n.name]}
            empty="There are no nodes."
            columns={[
                { label: "Name", cell: (n) => <b>{n.name}</b> },
                { label: "State", cell: (n) => <NodeState node={n} /> },
                { label: "Memory", cell: (n) => usage(n.mem_used, n.mem_limit, bytes) },
                { label: "Free disk", isNumber: true, cell: (n) => bytes(n.disk_free) },
                { label: "Connections", isNumber: true, cell: (n) => count(n.sockets_used) },
                { label: "Uptime", isNumber: true, cell: (n) => duration(n.uptime) },
                { label: "Version", isNumber: true, cell: (n) => n.warren_version ?? UNKNOWN },
            ]}
        />
    );
}

/** @param {{node: ClusterNode}} props */
function NodeCard({ node }) {
    const listeners = useSession().overview.listeners.filter((l) => l.node === node.name);
    return (
        <Card title={node.name} action={<NodeState node={node} />}>
            {!node.running ? (
                <p className="empty">This node does not answer.</p>
            ) : (
                <Facts
                    of={{
                        "Version": node.warren_version,
                        "Uptime": duration(node.uptime),
                        "Processors": node.processors,
                        "Memory": usage(node.mem_used, node.mem_limit, bytes),
                        "Open files": usage(node.fd_used, node.fd_total, count),
                        "Free disk": bytes(node.disk_free),
                        "Disk alarm below": bytes(node.disk_free_limit),
                        "Connections": count(node.sockets_used),
                        "Data directory": node.db_dir,
                    }}
                />
            )}
            {listeners.length > 0 && (
                <ul className="pairs padded" aria-label="Listeners">
                    {listeners.map(({ protocol, ip_address: ip, port }, i) => (
                        <li key={i}>
                            <span>{protocol}</span> {ip.includes(":") ? `[${ip}]` : ip}:{port}
                        </li>
                    ))}
                </ul>
            )}
        </Card>
    );
}

export function NodesPage() {
    /** @type {import("../poll.js").Polled<ClusterNode[]>} */
    const nodes = usePoll("nodes");
    return (
        <>
            <Heading title="Nodes" />
            <NodeAlarms nodes={nodes.data ?? []} />
            <Loaded from={nodes}>
                {(all) => (
                    <div className="node-cards">
                        {all.map((node) => (
                            <NodeCard key={node.name} node={node} />
                        ))}
                    </div>
                )}
            </Loaded>
        </>
    );
}
