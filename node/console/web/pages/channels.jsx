// Channels, and the consumers on them.
import { inVhost, path } from "../api.js";
import { count, flagged } from "../format.js";
import { CLIENT_RANGES, useSampled } from "../history.js";
import { href } from "../router.js";
import { useSession } from "../session.js";
import { ChannelCharts } from "../ui/chart.jsx";
import { Badge, Badges, Card, Facts, Heading, Loaded, State } from "../ui/layout.jsx";
import { PagedTable, rateColumn, Table } from "../ui/table.jsx";

/** @param {number} n */
const prefetch = (n) => (n > 0 ? count(n) : "no limit");

/** @type {import("../ui/table.jsx").Column<Channel>[]} */
const FACT_COLUMNS = [
    { label: "User", sort: "user", cell: (c) => c.user },
    { label: "Vhost", sort: "vhost", cell: (c) => c.vhost },
    { label: "Mode", cell: (c) => <Badge>{c.confirm ? "confirm" : c.transactional ? "tx" : "plain"}</Badge> },
    { label: "Consumers", sort: "consumer_count", isNumber: true, cell: (c) => count(c.consumer_count) },
    {
        label: "Unacked",
        sort: "messages_unacknowledged",
        isNumber: true,
        cell: (c) => count(c.messages_unacknowledged),
    },
    {
        label: "Unconfirmed",
        sort: "messages_unconfirmed",
        isNumber: true,
        cell: (c) => count(c.messages_unconfirmed),
    },
];

/** @type {import("../ui/table.jsx").Column<Channel>[]} */
export const CHANNEL_COLUMNS = [
    { label: "Name", sort: "name", cell: (c) => <a href={href("channels", c.name)}>{c.name}</a> },
    ...FACT_COLUMNS,
    rateColumn("Publish", "message_stats.publish"),
    rateColumn("Deliver", "message_stats.deliver_get"),
    rateColumn("Ack", "message_stats.ack"),
];

/** @type {import("../ui/table.jsx").Column<Consumer>[]} */
const CONSUMER_COLUMNS = [
    {
        label: "Queue",
        sort: "queue_name",
        cell: ({ queue }) => <a href={href("queues", queue.vhost, queue.name)}>{queue.name}</a>,
    },
    { label: "Tag", sort: "consumer_tag", cell: (c) => c.consumer_tag },
    {
        label: "Channel",
        cell: ({ channel_details: on }) => on && (
            <a href={on.name ? href("channels", on.name) : href("connections", on.connection_name)}>
                {on.name || on.connection_name}
            </a>
        ),
    },
    { label: "State", sort: "active", cell: (c) => <State state={c.active ? "active" : "waiting"} /> },
    {
        label: "Mode",
        cell: (c) => (
            <Badges
                words={flagged({
                    [c.ack_required ? "manual ack" : "auto ack"]: true,
                    exclusive: c.exclusive,
                })}
            />
        ),
    },
    { label: "Prefetch", sort: "prefetch_count", isNumber: true, cell: (c) => prefetch(c.prefetch_count) },
];

/** @param {Consumer} c */
const identifyConsumer = (c) => [c.channel_details, c.queue, c.consumer_tag];

/** @param {{rows: Consumer[]}} props */
export function Consumers({ rows }) {
    return (
        <Card title="Consumers">
            <Table
                rows={rows}
                columns={CONSUMER_COLUMNS}
                identify={identifyConsumer}
                empty="There are no AMQP, MQTT or STOMP consumers."
            />
        </Card>
    );
}

export function ConsumersPage() {
    const { vhost } = useSession();
    return (
        <>
            <Heading title="Consumers" />
            <PagedTable
                source={inVhost("consumers", vhost)}
                sort="queue_name"
                columns={CONSUMER_COLUMNS}
                identify={identifyConsumer}
                empty="There are no consumers."
            />
        </>
    );
}

export function ChannelsPage() {
    const { may } = useSession();
    const note = may("monitoring") ? "In all virtual hosts." : "Your own, in all virtual hosts.";
    return (
        <>
            <Heading title="Channels" note={note} />
            <PagedTable
                source="channels"
                columns={CHANNEL_COLUMNS}
                identify={(c) => [c.node, c.name]}
                empty="No channel is open."
            />
        </>
    );
}

/** @param {{names: string[]}} props */
export function ChannelPage({ names: [name] }) {
    /** @type {import("../poll.js").Polled<Channel>} */
    const polled = useSampled(path`channels/${name}`, CLIENT_RANGES);
    const connection = polled.data?.connection_details?.name;
    return (
        <>
            <Heading title={name} back={["channels", "Channels"]} />
            <Loaded from={polled}>
                {(channel) => (
                    <>
                        <ChannelCharts channel={channel} />
                        <Card title="Details">
                            <Facts
                                of={{
                                    State: <State state={channel.state} />,
                                    Connection: connection && (
                                        <a href={href("connections", connection)}>{connection}</a>
                                    ),
                                    Node: channel.node,
                                    Prefetch: prefetch(channel.prefetch_count),
                                    ...Object.fromEntries(
                                        FACT_COLUMNS.map((c) => [c.label, c.cell(channel)]),
                                    ),
                                    Published: count(Number(channel.message_stats?.publish ?? 0)),
                                    Delivered: count(Number(channel.message_stats?.deliver_get ?? 0)),
                                }}
                            />
                        </Card>
                        <Consumers rows={channel.consumer_details ?? []} />
                    </>
                )}
            </Loaded>
        </>
    );
}
