// The keys that forms suggest, with the types of their values. The server decides what is valid.

const SHARED = {
    "consensus-engine": "string",
    "dead-letter-exchange": "string",
    "dead-letter-routing-key": "string",
    "dead-letter-strategy": "string",
    "delivery-limit": "number",
    "delivery-rate": "number",
    "delivery-rate-period": "number",
    "expires": "number",
    "max-age": "string",
    "max-length": "number",
    "max-length-bytes": "number",
    "message-group-by": "string",
    "message-group-concurrency": "number",
    "message-group-max-length": "number",
    "message-group-mode": "string",
    "message-ttl": "number",
    "overflow": "string",
    "queue-leader-locator": "string",
    "stream-max-segment-size-bytes": "number",
};

export const EXCHANGE_ARGUMENTS = { "alternate-exchange": "string" };

export const POLICY_KEYS = {
    ...EXCHANGE_ARGUMENTS,
    ...SHARED,
    "federation-upstream": "string",
    "federation-upstream-pattern": "string",
    "federation-upstream-set": "string",
    "keep-for": "string",
    "keep-max-bytes": "number",
};

export const UPSTREAM_KEYS = {
    "ack-mode": "string",
    "consumer-tag": "string",
    "exchange": "string",
    "expires": "number",
    "max-hops": "number",
    "message-ttl": "number",
    "prefetch-count": "number",
    "queue": "string",
    "queue-type": "string",
    "reconnect-delay": "number",
    "resource-cleanup-mode": "string",
    "trust-user-id": "boolean",
};

export const QUEUE_ARGUMENTS = {
    ...Object.fromEntries(Object.entries(SHARED).map(([key, type]) => [`x-${key}`, type])),
    "x-initial-cluster-size": "number",
    "x-max-priority": "number",
    "x-quorum-initial-group-size": "number",
    "x-single-active-consumer": "boolean",
    "x-stream-initial-offset": "number",
};

export const MESSAGE_PROPERTIES = {
    app_id: "string",
    content_encoding: "string",
    content_type: "string",
    correlation_id: "string",
    expiration: "string",
    message_id: "string",
    priority: "number",
    reply_to: "string",
    timestamp: "number",
    type: "string",
};
