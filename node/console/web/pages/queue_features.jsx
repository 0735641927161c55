// A queue's policies, and what its flags, arguments and policies turn on, in short for the list of queues.
import { flagged, text } from "../format.js";
import { Badge } from "../ui/layout.jsx";

export const FEATURE_FIELDS =
    "durable,auto_delete,exclusive,arguments,policy,operator_policy,effective_policy_definition";

/** The label of each feature, and its policy keys. An argument has "x-" in front. */
const FEATURES = {
    "TTL": ["message-ttl"],
    "expires": ["expires"],
    "length limit": ["max-length", "max-length-bytes"],
    "DLX": ["dead-letter-exchange"],
    "delivery limit": ["delivery-limit"],
    "priority": ["max-priority"],
    "single active": ["single-active-consumer"],
    "delays": ["delayed-delivery"],
    "delayed retry": ["delayed-retry-type"],
    "deduplication": ["deduplication-window"],
    "rate": ["delivery-rate", "delivery-rate-period"],
    "groups": ["message-group-by"],
    "max age": ["max-age"],
};

/** The argument and the policy key, if they turn it on. @param {Queue} queue @param {string} key */
function sourcesOf({ arguments: given = {}, effective_policy_definition: policy = {} }, key) {
    const isOn = (/** @type {unknown} */ value) =>
        value !== undefined && value !== false && value !== "disabled";
    return [
        ...(isOn(given[`x-${key}`]) ? [`Argument x-${key}: ${text(given[`x-${key}`])}`] : []),
        ...(isOn(policy[key]) ? [`Policy key ${key}: ${text(policy[key])}`] : []),
    ];
}

/** @param {{queue: Queue}} props */
export function Features({ queue }) {
    const flags = flagged({
        "exclusive": queue.exclusive,
        "transient": !queue.durable && !queue.exclusive,
        "auto-delete": queue.auto_delete,
    });
    const features = Object.entries(FEATURES)
        .map(([label, keys]) => [label, keys.flatMap((key) => sourcesOf(queue, key)).join("\n")])
        .filter(([, sources]) => sources);
    // The column may be too narrow for all of them.
    const all = [
        queue.policy && `policy ${queue.policy}`,
        queue.operator_policy && `operator policy ${queue.operator_policy}`,
        ...flags,
        ...features.map(([label]) => label),
    ];
    const summary = all.filter(Boolean).join(", ");
    const titled = (/** @type {string} */ detail = "") => `${detail}\n\nAll features: ${summary}`.trim();
    return (
        <span className="features" title={titled()}>
            {queue.policy && (
                <Badge tone="accent" title={titled(`Policy ${queue.policy}`)}>
                    policy <bdi>{queue.policy}</bdi>
                </Badge>
            )}
            {queue.operator_policy && (
                <Badge tone="accent" title={titled(`Operator policy ${queue.operator_policy}`)}>
                    operator policy <bdi>{queue.operator_policy}</bdi>
                </Badge>
            )}
            {[...flags.map((flag) => [flag]), ...features].map(([label, sources]) => (
                <Badge key={label} title={titled(sources)}>
                    {label}
                </Badge>
            ))}
        </span>
    );
}
