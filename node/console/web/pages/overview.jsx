import { count, UNKNOWN } from "../format.js";
import { usePoll } from "../poll.js";
import { useSession } from "../session.js";
import { OverviewCharts } from "../ui/chart.jsx";
import { Card, Heading, Loaded, Tiles } from "../ui/layout.jsx";
import { Findings } from "./findings.jsx";
import { NodeTable } from "./nodes.jsx";

const TOTALS = ["Queues", "Exchanges", "Connections", "Channels"];

export function OverviewPage() {
    const { overview, may } = useSession();
    /** @type {import("../poll.js").Polled<ClusterNode[]>} */
    const nodes = usePoll(may("monitoring") ? "nodes" : null);
    const scope = may("monitoring") ? "The whole cluster" : "Your virtual hosts";
    // A queue without a leader is in no total, so a sum over the queues is only a lower bound then.
    const ofQueues = (/** @type {number | undefined} */ sum) =>
        overview.uncounted_queues === 0 ? count(sum) : sum ? `≥ ${count(sum)}` : UNKNOWN;
    return (
        <>
            <Heading title="Overview" note={`${scope}, as seen by ${overview.node}.`} />
            <Tiles
                of={[
                    ["Messages", ofQueues(overview.queue_totals.messages), "queues"],
                    ...TOTALS.map(
                        /** @returns {[string, string, string]} */ (label) => [
                            label,
                            count(overview.object_totals[label.toLowerCase()]),
                            label.toLowerCase(),
                        ],
                    ),
                    ["Consumers", ofQueues(overview.object_totals.consumers), "consumers"],
                ]}
            />
            <Findings />
            <OverviewCharts overview={overview} />
            {may("monitoring") && (
                <Card title="Nodes">
                    <Loaded from={nodes}>{(rows) => <NodeTable nodes={rows} />}</Loaded>
                </Card>
            )}
        </>
    );
}
