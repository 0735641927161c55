import { count } from "../format.js";
import { usePoll } from "../poll.js";
import { useSession } from "../session.js";
import { FlowCharts } from "../ui/chart.jsx";
import { Card, Heading, Loaded, Tiles } from "../ui/layout.jsx";
import { NodeAlarms, NodeTable } from "./nodes.jsx";

const TOTALS = ["Queues", "Exchanges", "Connections", "Channels", "Consumers"];

export function OverviewPage() {
    const { overview, history, may } = useSession();
    /** @type {import("../poll.js").Polled<ClusterNode[]>} */
    const nodes = usePoll(may("monitoring") ? "nodes" : null);
    const scope = may("monitoring") ? "The whole cluster" : "Your virtual hosts";
    return (
        <>
            <Heading title="Overview" note={`${scope}, as seen by ${overview.node}.`} />
            <NodeAlarms nodes={nodes.data ?? []} />
            <Tiles
                of={[
                    ["Messages", count(overview.queue_totals.messages), "queues"],
                    ...TOTALS.map(
                        /** @returns {[string, string, string]} */ (label) => [
                            label,
                            count(overview.object_totals[label.toLowerCase()]),
                            label.toLowerCase(),
                        ],
                    ),
                ]}
            />
            <FlowCharts history={history} />
            {may("monitoring") && (
                <Card title="Nodes">
                    <Loaded from={nodes}>{(rows) => <NodeTable nodes={rows} />}</Loaded>
                </Card>
            )}
        </>
    );
}
