// Links between running nodes that are bridged by a third node, or broken.
import { Notice, State } from "../ui/layout.jsx";

/** A node that is down is no fault of a link. @param {ClusterNode} node */
const impairedLinks = (node) =>
    (node.peer_links ?? []).filter((link) => link.state === "bridged" || link.state === "broken");

/** @param {PeerLink} link */
const ends = (link) => JSON.stringify([link.node, link.peer].sort());

/** One notice for each pair of nodes, in the worse of its two views. @param {{nodes: ClusterNode[]}} props */
export function LinkNotices({ nodes }) {
    /** @type {Map<string, PeerLink>} */
    const worst = new Map();
    for (const link of nodes.flatMap(impairedLinks)) {
        if (worst.get(ends(link))?.state !== "broken") {
            worst.set(ends(link), link);
        }
    }
    return (
        <>
            {[...worst].map(([key, { node, peer, state, via, detail }]) => (
                <Notice key={key} tone={state === "broken" ? "bad" : "warn"}>
                    <b>
                        The link between {[node, peer].sort().join(" and ")} is {state}
                    </b>
                    {detail && ` (${detail})`}.{" "}
                    {state === "broken"
                        ? "Both run, but no other node passes their traffic on."
                        : `${via} passes their traffic on, so clients are served.`}
                </Notice>
            ))}
        </>
    );
}

/**
 * The impaired links of one node. The other end's view counts too, since this node may not have answered.
 * @param {string} name @param {ClusterNode[]} nodes
 */
export function linksOf(name, nodes) {
    const all = nodes.flatMap(impairedLinks);
    const mirrored = all.filter((link) => link.peer === name).map((link) => ({ ...link, peer: link.node }));
    const own = all.filter((link) => link.node === name);
    return [...new Map([...mirrored, ...own].map((link) => [link.peer, link])).values()];
}

/** @param {{links: PeerLink[]}} props */
export function LinkStates({ links }) {
    return (
        <ul aria-label="Links">
            {links.map(({ peer, state, detail }) => (
                <li key={peer}>
                    <State state={state} title={detail ?? undefined} /> to {peer}
                </li>
            ))}
        </ul>
    );
}
