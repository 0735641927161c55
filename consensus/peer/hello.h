// SPDX-License-Identifier: Apache-2.0
// What nodes tell each other: hello, proof, beat (proto/cluster_peer.proto) as plain structs, to and from
// frames' envelopes.
//
// Pure. Decoders take hostile bytes: every length is checked, nothing is kept of what they borrow from.
#pragma once
#include "consensus/peer/formation.h"
#include "consensus/peer/liveness.h"
#include "consensus/peer/slowness.h"
#include "node/base/buf.h"
#include "node/base/level.h"

enum {
    PEER_MAGIC = 0x504e5257,  // "WRNP"
    // The protocol between nodes has a version for each cluster level. A node offers those from its data's level,
    // which is the first until it has joined, up to its program's. hello_judge says which peers are accepted.
    PEER_PROTOCOL_MIN = CLUSTER_LEVEL_FIRST,
    PEER_PROTOCOL_MAX = CLUSTER_LEVEL_OWN,
    PEER_NAME_MAX = 255,     // Bytes of a node name.
    PEER_ADDRESS_MAX = 300,  // Bytes of "host:port".
    PEER_NONCE_BYTES = 32,
    PEER_MAC_BYTES = 32,
    PEER_REACHES_MAX = 64,    // Nodes that a beat lists.
    PEER_TEXT_MAX = 767,      // Bytes of a refusal's text.
    PEER_PADDING_MAX = 9216,  // Fills a packet of any Ethernet.
    PEER_GREETING_MAX = 4096  // Bytes of one frame, and all that is buffered, before the proof. The proof's
                              // own frame may have PEER_PADDING_MAX more.
};

// The name with which a command line tool greets. No node has it, since a node's name contains '@'.
#define PEER_TOOL_NAME "warrenctl"

// As proto/cluster_peer.proto's Refusal.
enum peer_refusal {
    REFUSED_NONE,
    REFUSED_SECRET,
    REFUSED_VERSION,
    REFUSED_CLUSTER,
    REFUSED_IDENTITY,
    REFUSED_STALE,
    REFUSED_IN_USE,
    REFUSED_SELF,
    REFUSED_NAME,
    REFUSED_LANE,
    REFUSED_FULL,
    REFUSED_DENIED,
    REFUSED_FORGOTTEN,    // The peer's cluster has forgotten this node.
    REFUSED_CERTIFICATE,  // TLS has failed. It is never sent: on the wire, a wrong host name is REFUSED_NAME.
    REFUSED_TLS,          // The two nodes use TLS differently, or only one does. It is never sent either.
    REFUSED_NO_PLACE,     // The peer's cluster has as many members as it can have.
    REFUSED_COUNT,
};

struct peer_hello {
    uint32_t protocol_min, protocol_max;
    uint8_t cluster_id[CLUSTER_ID_BYTES];  // Zeros while blank.
    uint8_t store_id[STORE_ID_BYTES];
    uint32_t node_id;      // 0 while blank.
    uint64_t incarnation;  // > 0
    uint64_t process_id;   // Random for each start; 0 from a program that sends none.
    uint64_t progress_series, progress_count;  // As the process found them (node/cluster/progress.h).
    uint64_t list_hash;
    uint32_t lane;  // enum net_lane.
    uint32_t worker;  // The dialler's worker that sends on the link.
    bool is_blank;
    bool is_bridged;  // The dialler has opened the connection through a third node.
    bool is_probe;    // The connection only tests the direct path.
    char name[PEER_NAME_MAX + 1];
    char address[PEER_ADDRESS_MAX + 1];
    char joins[PEER_NAME_MAX + 1];  // A member about to give its cluster up: the node whose one it joins. Else empty.
    uint8_t nonce[PEER_NONCE_BYTES];  // Zeros in an update.
};

struct peer_proof {
    bool has_mac;
    uint8_t mac[PEER_MAC_BYTES];
    enum peer_refusal refusal;
    char text[PEER_TEXT_MAX + 1];
};

struct peer_beat {
    uint64_t incarnation, number, echo;
    uint64_t echo_held_us;     // How long ago the sender got the heartbeat that it echoes.
    uint64_t round_trip_ns;    // Set by the receiver; 0 if it is not known.
    struct slow_report slowness;
    uint64_t progress_count;   // Rises after the sender has written data; 0 if it has none yet.
    uint64_t wal_age_ms;       // Age of the oldest write not yet synced.
    uint64_t stream_age_ms;    // How long the disk has held up the sender's streams.
    uint64_t meta_commit;      // Metadata group's commit index.
    uint64_t alarms;           // The sender's own resource alarms, bits (node/alarm).
    int64_t leads_moved;       // Queues it leads, less those whose records name it first; fits 32 bits.
    int64_t wall_ms;           // The sender's wall clock.
    int64_t time_ms;           // The cluster's time on the sender, or 0 if it does not know that yet.
    bool is_time_agreed;       // That time goes back to a majority of the clocks.
    bool is_recent;            // Set by the receiver: the heartbeat has spent less than a second on its way.
    uint64_t arrived_ns;       // Set by the receiver, by its monotonic clock.
    uint32_t reaches_len;
    uint32_t reaches[PEER_REACHES_MAX];  // Ids of the nodes that it hears steadily over direct links.
};

// Append an envelope. A challenge is a hello in a wrapping of its own.
void peer_hello_encode(struct buf *to, const struct peer_hello *h, bool is_challenge);
void peer_proof_encode(struct buf *to, const struct peer_proof *p);
void peer_beat_encode(struct buf *to, const struct peer_beat *b);
// RC_MALFORMED. A hello that decodes has a name, an incarnation, a known lane, and a store id of the right size.
MUST_USE enum rc peer_hello_decode(struct span envelope, bool is_challenge, struct peer_hello *out);
MUST_USE enum rc peer_proof_decode(struct span envelope, struct peer_proof *out);
MUST_USE enum rc peer_beat_decode(struct span envelope, struct peer_beat *out);
