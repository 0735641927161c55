// Nodes that are far slower than their peers, and have given up their leaderships.
import { Notice } from "../ui/layout.jsx";

const CONSEQUENCES = {
    slow: "It leads nothing that other nodes can lead.",
    recovering: "It may lead again once it has kept up for a while.",
    stuck: "Some of its clients and classic queues are not served.",
};

/** @param {{nodes: ClusterNode[]}} props */
export function SlowNotices({ nodes }) {
    return (
        <>
            {nodes.map(
                ({ name, slowness }) =>
                    slowness && (
                        <Notice key={name} tone={slowness.state === "stuck" ? "bad" : "warn"}>
                            <b>
                                {name} is {slowness.state}
                            </b>
                            : {slowness.detail}. {CONSEQUENCES[slowness.state]}
                        </Notice>
                    ),
            )}
        </>
    );
}
