// The longest message groups of a queue.
import { path } from "../api.js";
import { count, duration } from "../format.js";
import { usePoll } from "../poll.js";
import { Card, Loaded } from "../ui/layout.jsx";
import { Table } from "../ui/table.jsx";

const SHOWN = 20;

/** @param {{name: string | null}} props */
function Key({ name }) {
    return name ? <bdi>{name}</bdi> : <span className="muted">{name === "" ? "no key" : "unreadable"}</span>;
}

/** @type {import("../ui/table.jsx").Column<MessageGroup & {place: number}>[]} */
const COLUMNS = [
    { label: "Key", cell: (g) => <Key name={g.key} /> },
    { label: "Ready", isNumber: true, cell: (g) => count(g.ready) },
    { label: "Unsettled", isNumber: true, cell: (g) => count(g.unsettled) },
    { label: "Oldest", isNumber: true, cell: (g) => duration(g.oldest_age_ms ?? undefined) },
    { label: "Held by", cell: (g) => <bdi>{g.consumers.join(", ")}</bdi> },
];

/** Whether the queue has groups, or would put the next message into one. @param {Queue} queue */
export function hasGroups(queue) {
    const key = queue.arguments?.["x-message-group-by"] ??
        queue.effective_policy_definition?.["message-group-by"];
    return key !== undefined || Boolean(queue.message_groups);
}

/** @param {Named} queue */
export function MessageGroups({ vhost, name }) {
    /** @type {import("../poll.js").Polled<MessageGroup[]>} */
    const polled = usePoll(path`queues/${vhost}/${name}/groups` + `?limit=${SHOWN}`);
    return (
        <Card title="Longest message groups">
            <Loaded from={polled}>
                {(groups) => (
                    <Table
                        rows={groups.map((group, place) => ({ ...group, place }))}
                        columns={COLUMNS}
                        identify={(g) => [g.place]}
                        empty="No group has a message."
                    />
                )}
            </Loaded>
        </Card>
    );
}
