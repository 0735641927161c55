import { path } from "../api.js";
import { bytes, count, duration, UNKNOWN } from "../format.js";
import { rangeQuery, useRange } from "../history.js";
import { usePoll } from "../poll.js";
import { href } from "../router.js";
import { useSession } from "../session.js";
import { NodeCharts } from "../ui/chart.jsx";
import { Card, Facts, Heading, Loaded, Notice, State } from "../ui/layout.jsx";
import { Table } from "../ui/table.jsx";
import { MemoryBreakdown } from "./node_memory.jsx";
import { LinkNotices, linksOf, LinkStates } from "./peer_links.jsx";
import { SlowNotices } from "./slow_nodes.jsx";

/**
 * A node with a broken link runs, even if the one that serves the console gets no answer from it.
 * @param {{node: ClusterNode, isCutOff?: boolean}} props
 */
export function NodeState({ node, isCutOff }) {
    if (!node.running && !node.slowness) {
        return <State state={isCutOff ? "cut off" : "down"} />;
    }
    const alarm = (node.mem_alarm && "memory alarm") || (node.disk_free_alarm && "disk alarm");
    const state = alarm || node.slowness?.state || (node.being_drained ? "maintenance" : "running");
    return <State state={state} title={node.slowness?.detail} />;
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

/** @param {{nodes: ClusterNode[], chosen?: string}} props */
export function NodeTable({ nodes, chosen }) {
    const links = (/** @type {ClusterNode} */ node) => linksOf(node.name, nodes);
    return (
        <Table
            rows={nodes}
            identify={(n) => [n.name]}
            empty="There are no nodes."
            columns={[
                {
                    label: "Name",
                    cell: (n) => (
                        <a href={href("nodes", n.name)} aria-current={n.name === chosen || undefined}>
                            {n.name}
                        </a>
                    ),
                },
                { label: "Zone", isHidden: !nodes.some((n) => n.zone), cell: (n) => n.zone ?? UNKNOWN },
                { label: "State", cell: (n) => <NodeState node={n} isCutOff={links(n).length > 0} /> },
                {
                    label: "Links",
                    isHidden: nodes.every((n) => links(n).length === 0),
                    cell: (n) => <LinkStates links={links(n)} />,
                },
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
        <Card title="Details">
            {!node.running ? (
                <p className="empty">This node does not answer.</p>
            ) : (
                <Facts
                    of={{
                        "Zone": node.zone,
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

/** @param {{name: string}} props */
function OneNode({ name }) {
    /** @type {import("../poll.js").Polled<ClusterNode>} */
    const polled = usePoll(`${path`nodes/${name}`}?${rangeQuery(useRange(), ["node_stats"])}`);
    return (
        <>
            <h2>{name}</h2>
            <Loaded from={polled}>
                {(node) => (
                    <>
                        {node.running && <NodeCharts node={node} />}
                        <div className="columns">
                            {node.memory && <MemoryBreakdown memory={node.memory} />}
                            <NodeCard node={node} />
                        </div>
                    </>
                )}
            </Loaded>
        </>
    );
}

/**
 * All nodes, and below them the one in the address, or else the one that serves the console.
 * @param {{names?: string[]}} props
 */
export function NodesPage({ names = [] } = {}) {
    const { overview } = useSession();
    const chosen = names[0] ?? overview.node;
    /** @type {import("../poll.js").Polled<ClusterNode[]>} */
    const nodes = usePoll("nodes");
    return (
        <>
            <Heading title="Nodes" />
            <NodeAlarms nodes={nodes.data ?? []} />
            <LinkNotices nodes={nodes.data ?? []} />
            <SlowNotices nodes={nodes.data ?? []} />
            <Card>
                <Loaded from={nodes}>{(all) => <NodeTable nodes={all} chosen={chosen} />}</Loaded>
            </Card>
            <OneNode name={chosen} />
        </>
    );
}
