import { change, inVhost, path } from "../api.js";
import { capitalized, count, perSecond, shortNodeNames } from "../format.js";
import { href } from "../router.js";
import { useQueueTypes, useSession } from "../session.js";
import { Action } from "../ui/action.jsx";
import { Check, Field, Pairs, Select, VhostSelect } from "../ui/form.jsx";
import { Badge, Heading, State } from "../ui/layout.jsx";
import { PagedTable } from "../ui/table.jsx";
import { QUEUE_ARGUMENTS } from "./known_keys.js";
import { FEATURE_FIELDS, Features } from "./queue_features.jsx";

const FIELDS =
    "name,vhost,type,engine,state,leader,members,online,replicas_behind,consumers,messages_ready," +
    `messages_unacknowledged,message_stats,${FEATURE_FIELDS}`;

/** @param {{queue: Queue}} props */
export function ReplicaBadges({ queue: { members, online, leader, replicas_behind: behind } }) {
    const sorted = [...members].sort();
    const names = shortNodeNames(sorted);
    return (
        <span className="replicas">
            {sorted.map((node, i) => {
                if (!online.includes(node)) {
                    return (
                        <Badge key={node} tone="bad" title={`${node} is down`}>
                            <s>{names[i]}</s>
                        </Badge>
                    );
                }
                return node === leader ? (
                    <Badge key={node} tone="accent" title={`${node} leads`}>
                        ★ {names[i]}
                    </Badge>
                ) : (
                    <Badge key={node} title={node}>
                        {names[i]}
                    </Badge>
                );
            })}
            {behind ? <Badge tone="warn">{behind} behind</Badge> : null}
        </span>
    );
}

/** @param {QueueType} type */
function describe({ name, replicated, log }) {
    const where = !replicated ? "on one node" : log ? "a replicated log" : "replicated";
    return `${capitalized(name)}: ${where}`;
}

function AddQueue() {
    const types = useQueueTypes();
    const temporary = types.filter((t) => t.temporary).map((t) => t.name);
    /** @param {import("../ui/form.jsx").Form} form */
    async function run(form) {
        const type = form.text("type");
        const response = await change("PUT", path`queues/${form.text("vhost")}/${form.text("name")}`, {
            durable: true,
            auto_delete: form.has("auto_delete"),
            arguments: { ...(type && { "x-queue-type": type }), ...form.table("arguments") },
        });
        return response.status === 201 ? `Declared ${form.text("name")}.` : "This queue exists already.";
    }
    return (
        <Action label="Add queue" title="Add a queue or stream" verb="Declare" tone="primary" run={run}>
            <Field label="Name" name="name" required />
            <VhostSelect />
            <Select
                label="Type"
                name="type"
                options={{
                    "": "The virtual host's default",
                    ...Object.fromEntries(types.map((t) => [t.name, describe(t)])),
                }}
            />
            <Check
                label={`Delete it when its last consumer leaves (${temporary.join(", ")} only)`}
                name="auto_delete"
            />
            <Pairs label="Arguments" name="arguments" known={QUEUE_ARGUMENTS} />
        </Action>
    );
}

export function QueuesPage() {
    const { vhost, vhosts } = useSession();
    /** @type {import("../ui/table.jsx").Column<Queue>[]} */
    const columns = [
        {
            label: "Name",
            sort: "name",
            cell: (q) => (
                <>
                    <a href={href("queues", q.vhost, q.name)}>{q.name}</a>
                    <Features queue={q} />
                </>
            ),
        },
        { label: "Vhost", sort: "vhost", isHidden: vhost !== "" || vhosts.length < 2, cell: (q) => q.vhost },
        { label: "Type", sort: "type", cell: (q) => <Badge>{q.type}</Badge> },
        { label: "Engine", sort: "engine", cell: (q) => q.engine },
        { label: "State", sort: "state", cell: (q) => <State state={q.state} /> },
        { label: "Replicas", sort: "leader", cell: (q) => <ReplicaBadges queue={q} /> },
        { label: "Ready", sort: "messages_ready", isNumber: true, cell: (q) => count(q.messages_ready) },
        {
            label: "Unacked",
            sort: "messages_unacknowledged",
            isNumber: true,
            cell: (q) => count(q.messages_unacknowledged),
        },
        { label: "Consumers", sort: "consumers", isNumber: true, cell: (q) => count(q.consumers) },
        {
            label: "In",
            sort: "message_stats.publish_details.rate",
            isNumber: true,
            cell: (q) => perSecond(q.message_stats, "publish"),
        },
        {
            label: "Out",
            sort: "message_stats.deliver_get_details.rate",
            isNumber: true,
            cell: (q) => perSecond(q.message_stats, "deliver_get"),
        },
    ];
    return (
        <>
            <Heading title="Queues and streams" note="A star marks the leader.">
                <AddQueue />
            </Heading>
            <PagedTable
                source={inVhost("queues", vhost)}
                fields={FIELDS}
                columns={columns}
                identify={(q) => [q.vhost, q.name]}
                empty="There are no queues yet."
            />
        </>
    );
}
