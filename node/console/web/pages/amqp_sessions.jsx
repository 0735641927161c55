// The sessions and links of an AMQP 1.0 connection.
import { path } from "../api.js";
import { count } from "../format.js";
import { usePoll } from "../poll.js";
import { Card, Loaded } from "../ui/layout.jsx";
import { Table } from "../ui/table.jsx";

/** @typedef {SessionLink & {channel: number, role: string}} LinkRow */

/** @type {import("../ui/table.jsx").Column<AmqpSession>[]} */
const SESSION_COLUMNS = [
    { label: "Channel", isNumber: true, cell: (s) => s.channel_number },
    { label: "Senders", isNumber: true, cell: (s) => count(s.incoming_links.length) },
    { label: "Receivers", isNumber: true, cell: (s) => count(s.outgoing_links.length) },
    { label: "Unsettled deliveries", isNumber: true, cell: (s) => count(s.outgoing_unsettled_deliveries) },
    { label: "Window of the node", isNumber: true, cell: (s) => count(s.incoming_window) },
    { label: "Window of the client", isNumber: true, cell: (s) => count(s.remote_incoming_window) },
];

/** @type {import("../ui/table.jsx").Column<LinkRow>[]} */
const LINK_COLUMNS = [
    { label: "Name", cell: (l) => l.link_name },
    { label: "Role", cell: (l) => l.role },
    { label: "Address", cell: (l) => l.source_address ?? l.target_address ?? "In each message" },
    { label: "Channel", isNumber: true, cell: (l) => l.channel },
    { label: "Handle", isNumber: true, cell: (l) => l.handle },
    { label: "Delivery count", isNumber: true, cell: (l) => count(l.delivery_count) },
    { label: "Credit", isNumber: true, cell: (l) => count(l.credit) },
    { label: "Unconfirmed", isNumber: true, cell: (l) => count(l.unconfirmed_messages) },
];

/** @param {AmqpSession} session @returns {LinkRow[]} */
function linksOf({ channel_number: channel, incoming_links: incoming, outgoing_links: outgoing }) {
    return [
        ...incoming.map((link) => ({ ...link, channel, role: "sender" })),
        ...outgoing.map((link) => ({ ...link, channel, role: "receiver" })),
    ];
}

/** @param {{name: string}} props */
export function SessionsOfConnection({ name }) {
    /** @type {import("../poll.js").Polled<AmqpSession[]>} */
    const polled = usePoll(path`connections/${name}/sessions`);
    return (
        <Loaded from={polled}>
            {(sessions) => (
                <>
                    <Card title="Sessions">
                        <Table
                            rows={sessions}
                            columns={SESSION_COLUMNS}
                            identify={(s) => [s.channel_number]}
                            empty="It has no sessions."
                        />
                    </Card>
                    <Card title="Links">
                        <Table
                            rows={sessions.flatMap(linksOf)}
                            columns={LINK_COLUMNS}
                            identify={(l) => [l.channel, l.handle]}
                            empty="It has no links."
                        />
                    </Card>
                </>
            )}
        </Loaded>
    );
}
