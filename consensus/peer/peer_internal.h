// SPDX-License-Identifier: Apache-2.0
// What the files of the net share: peer_net.c (table of peers, timer, public calls), link.c (one connection), dial.c
// (addresses and dialling), listen.c (the port), path.c and tunnel.c (bridges). Not for other folders.
// Thread: the loop's.
//
// A link is one TCP connection. It ends by link_lost (policy: what the peer's detector and the lane's redial
// make of it), which ends in link_close (mechanics: detaches it, frees it once libuv lets go). After any
// upcall the link or the peer may be gone: links are then CLOSED, peers `is_removed`; both stay allocated
// until the loop's next turn.
#pragma once
#include "consensus/peer/bridge_wire.h"
#include "consensus/peer/handshake.h"
#include "consensus/peer/lookup.h"
#include "consensus/peer/output.h"
#include "consensus/peer/pace.h"
#include "consensus/peer/peer_net.h"
#include "consensus/peer/strangers.h"
#include "node/base/fd_watch.h"
#include "node/base/list.h"
#include "node/base/map.h"
#include "node/base/retry.h"
#include <netinet/in.h>

#define LINK_DIAL_NS 1000000000ull      // A connect that takes longer has failed.
#define LINK_GREETING_NS 3000000000ull  // A connection that has not proven itself by then is closed.
#define LINK_STALL_NS 2000000000ull     // Output that makes no progress this long: the lane is reopened (decision 7).
// Most links carry no heartbeats, and a firewall forgets an idle connection. The acceptor's keepalives prevent that.
// The dialler's find a link that is gone all the same. They are rare, since its timeout allows none to be lost.
#define LINK_ACCEPTOR_IDLE_S 3
#define LINK_DIALLER_IDLE_S 30
#define DIAL_EAGER_NS 2000000ull        // Between redials while the detector still waits for a refusal.
#define NET_LATE_NS 200000000ull       // Running this much behind time, the loop reads before it judges silence.
#define NET_LOG_NS 10000000000ull       // At most one line per kind and this time for what strangers can cause.

enum {
    LINK_READ_MIN = 16 << 10,   // Receive buffer of a quiet link.
    LINK_READ_MAX = 1 << 20,    // Grows to this under load; larger only for a larger frame.
    LINK_READS_PER_TURN = 4,    // Then other handles get their turn,
    LINK_READ_TURN = 512 << 10,  // or once this much came: large messages take longest where they are copied.
    LINK_GREETINGS_MAX = 256,   // Accepted and unproven; beyond, the oldest is closed.
    LINK_ACCEPTS_PER_TURN = 64,
    NET_LOG_TLS_LINES = 10,     // Different TLS failures that are logged within NET_LOG_NS.
    // A peer has worker 0's lanes, then a log and a session lane for each other worker, and then their bulk lanes.
    // A bridge is told the position.
    PEER_FIRST_LENT_BULK = LANE_COUNT + 2 * (FRAME_WORKERS_MAX - 1),
    PEER_LANES = PEER_FIRST_LENT_BULK + FRAME_WORKERS_MAX - 1,
    // Beats are skipped while this much is unsent on the control lane. One part of a management answer is less.
    PEER_BEAT_OUTPUT_MAX = 256 << 10,
};

// A dialled link is in LINK_BRIDGING while it waits for the answer of a bridge.
enum link_state { LINK_CONNECTING, LINK_BRIDGING, LINK_GREETING, LINK_OPEN, LINK_CLOSED };

struct link {
    struct list item;            // In net->greetings while accepted and unproven, or in net->dialling.
    struct peer_net *net;
    struct peer *peer;           // NULL while accepted and unproven, and after link_close.
    enum net_lane lane;          // Known from the start if dialled, else from the proof on.
    uint32_t worker;             // Likewise. Unless it is 0, the link is lent out when it opens.
    bool is_dialled;
    bool is_securing;            // In LINK_GREETING: TLS is being negotiated, and the greeting has not begun.
    bool is_bridged;             // It runs through a third node. An accepted link knows that from the proof on.
    bool is_probe;               // Dialled, for the peer's `probe`.
    bool uses_second_secret;     // Dialled.
    enum link_fault fault;       // Dialled: what to record if it ends before it is open.
    enum link_state state;
    struct transport transport;
    struct fd_watch poll;
    int poll_events;             // As asked of libuv.
    struct handshake *greeting;  // NULL once OPEN.
    uint8_t *in;                 // Receive buffer; unparsed bytes are in[in_pos..in_len).
    size_t in_cap, in_pos, in_len;
    uint64_t begun_at;           // When dialled or accepted.
    uint64_t deadline;           // Until it is OPEN.
    uint64_t opened_at;
    uint64_t in_needed_at;       // When more than a quarter of `in` was last in use.
    uint64_t incarnation;        // Of the peer at the greeting.
    struct bridge_key bridge_key;  // Of an OPEN control link.
};

struct lane {
    struct peer *peer;
    enum net_lane id;
    uint32_t worker;
    uint64_t loan;          // Of the dialled link that a worker has; 0 if there is none.
    struct link *out;       // Ours, in any state; NULL between dials.
    struct link *in;        // The peer's, OPEN.
    struct output output;   // For `out`.
    struct list dirty;      // In net->dirty: has pieces to flush.
    struct pace pace;       // Of `out`.
    struct retry redial;    // If `out` is NULL.
    bool is_calling_back;   // Its next or current direct dial goes to the address that the peer calls from (dial.c).
    uint64_t progress_at;   // When the kernel last sent something, or output was empty.
    uint64_t progress_sent;
};

// How we dial a peer (path.c).
struct path {
    uint32_t bridge;          // The id of the node through which we dial, or 0 for the direct path.
    bool has_bridge_failed;   // The last dial of the control lane through it has failed.
    uint32_t logged_bridge;   // The value of `bridge` when the control lane last opened.
    uint32_t shunned;         // The last bridge that was given up, and when.
    uint64_t shunned_at;
    bool is_failing;          // The last direct dial has failed.
    enum link_fault fault;    // Why the last one that failed did so, and when it was begun.
    uint64_t failed_at;
    uint64_t refused_at;      // When the last one that was refused was begun.
    uint64_t working_at;      // Since when all probes have succeeded, unless is_failing.
    bool is_refusal_misleading;  // Direct dials were refused while the peer ran, so that is no sign of its death.
    bool is_refusal_held;     // A refusal has not been passed to the failure detector (path_takes_refusal).
    uint64_t closed_at;       // When the peer last closed an open link in good order. 0 if one has opened since.
    bool has_closed_directly; // One such link had no bridge, which also closes links for reasons of its own.
    uint64_t steady_at;       // Since when its beats have come without a gap.
    uint64_t witnessed_at;    // Since when another node has been reaching it. 0 if none does.
    uint64_t alive_at;        // When it was last found alive.
};

struct peer {
    struct list item;       // In net->peers or net->removed.
    struct peer_net *net;
    char name[PEER_NAME_MAX + 1];
    char address[PEER_ADDRESS_MAX + 1];
    uint32_t node_id;       // 0 unknown.
    uint32_t highest_id;    // The highest node id that the name has had.
    bool is_id_new;         // The host has not heard of this id: peer_announce is due.
    bool is_removed;
    bool has_store_id;      // store_id is binding.
    uint8_t store_id[STORE_ID_BYTES];
    bool is_stale;          // The store in liveness.store_id has lost state that it had acknowledged.
    uint64_t process_id;    // Of the last hello that was accepted.
    bool is_greeted;        // `hello` is valid.
    struct peer_hello hello;
    struct peer_beat beat;
    struct liveness liveness;
    uint64_t beat_at;       // Our next beat.
    uint64_t pad_at;        // The first beat from then on fills a packet (path.c).
    uint64_t beats_sent_at[16];  // When our last heartbeats were sent, by their number.
    enum peer_refusal refusal;         // REFUSED_NONE once it has accepted a dial of ours.
    char refusal_text[PEER_TEXT_MAX + 1];
    bool is_awaiting_us;    // See struct peer_info.
    bool uses_second_secret;  // For the next dial.
    bool has_tried_other_secret;  // The one that is not in use was refused, and no dial has succeeded since.
    struct lane lanes[PEER_LANES];
    struct path path;
    struct lane probe;      // Dials directly, like the control lane, while the lanes are bridged. It carries no frames.
    struct sockaddr_in6 addrs[LOOKUP_ADDRS_MAX];  // Big enough for either family.
    uint32_t addrs_len, addr_next, addr_tried;  // Round over the addresses; addr_next is where the last success was.
    struct sockaddr_in6 dialled_at, reached_at;  // Of the control lane: its last dial, and the last that was greeted.
    bool is_own_address;    // The address in `hello` is to be looked up, not `address`.
    bool is_round_refused;  // Every address of this round refused so far.
    struct resolve *resolving;
};

struct peer_net {
    struct net net;
    uv_loop_t *loop;
    const struct clock *clock;
    void (*random)(void *to, uint64_t bytes);
    struct buf secret, second_secret;
    struct peer_hello self;
    const struct net_upcalls *upcalls;
    struct peer_net_hooks hooks;
    bool is_for_tools_only;
    struct peer_lending lending;
    uint64_t loans;
    const struct peer_tls *tls;     // NULL for plain links only.
    uint64_t tls_logged_at;         // End of the period in which `tls_lines` were logged.
    uint32_t tls_lines;
    char tls_logged[PEER_TEXT_MAX + 1];  // The last of them.
    struct list peers, removed;     // struct peer.item
    struct map by_id;               // node id -> struct peer
    uint32_t peers_len;
    struct strangers strangers;
    struct list greetings;          // struct link.item: accepted, unproven; oldest first.
    struct list dialling;           // struct link.item: dialled, not open.
    uint32_t greetings_len, greetings_max;
    struct socket_budget *socket_budget;  // May be NULL.
    struct list dirty;              // struct lane.dirty
    struct list tunnels;             // tunnel.c
    uint8_t *tunnel_scratch;
    struct fd_watch listener;
    int listener_fd;
    uint64_t listener_at;           // Out of descriptors: not polled until then; 0: polled.
    uint16_t port;
    uv_timer_t timer;
    uint64_t next_at;               // What the timer is set to; 0: run at once.
    uint64_t due_at;                // What net_run last set it to: then it had to run, whatever net_wake did since.
    bool is_changed;                // hooks.changed is due.
    bool is_running;                // In net_run.
    bool is_closing;
    uint32_t handles;               // libuv handles and requests not yet closed.
    void (*closed)(void *ctx);
    void *closed_ctx;
    uint64_t malformed_logged_at, stranger_logged_at;
    struct peer_net_metrics metrics;
};

static inline bool link_is_open(const struct link *l)
{
    return l && l->state == LINK_OPEN;
}

// peer_net.c
uint64_t net_now(const struct peer_net *n);
void net_run(struct peer_net *n);        // Does what is due and sets the timer. At the end of every libuv callback.
void net_wake(struct peer_net *n);       // net_run in the loop's next turn.
void net_handle_closed(struct peer_net *n);
void net_changed(struct peer_net *n);
void lane_flush(struct lane *l);

// peer.c
struct peer *peer_find(struct peer_net *n, const char *name);
// A stranger or known peer of that name; NULL if there are too many.
struct peer *peer_obtain(struct peer_net *n, const char *name, const char *address);
// Takes it out of the tables; freed by net_run, when nobody up the stack can hold it.
void peer_lose_links(struct peer *p);  // Those that are open.
void peer_drop(struct peer *p);
void peer_free(struct peer *p);
void peer_set_id(struct peer *p, uint32_t node_id);
// Tells the host what it missed while the peer had no id.
void peer_announce(struct peer *p);
// A fellow member's node id and store id bind from now on.
void peer_learn(struct peer *p);
void peer_verdicts(struct peer *p, const struct liveness_out *out);
void peer_beat_send(struct peer *p);
uint64_t peer_beat_round_trip_ns(const struct peer *p, const struct peer_beat *b);
bool peer_beat_is_recent(const struct peer *p, const struct peer_beat *b);
// Takes a believed hello. REFUSED_NONE, or why not and *text.
enum peer_refusal peer_greet(struct peer *p, const struct peer_hello *h, char *text);
void peer_hello_store(struct peer *p, const struct peer_hello *h);
void peer_refused(struct peer *p, enum peer_refusal why, const char *text, bool is_by_peer);

// link.c
struct link *link_create(struct peer_net *n, int fd, bool is_dialled);
void link_begin(struct link *l, int events);
void link_close(struct link *l);
void link_lost(struct link *l);
void link_poll(struct link *l);
void link_greet_as_dialler(struct link *l);
struct lane *link_lane(const struct link *l);  // The link must have a peer.
bool link_write_whole(struct transport *t, const struct buf *b);  // A small frame on a new connection.
// The peer has refused the secret of a dialled link. If there are two, the next dial uses the other. Returns true if that
// one is still untried, and the refusal is therefore no fault.
bool link_switch_secret(struct link *l);
void link_shrink(struct link *l, uint64_t now);

// lend.c
struct lane *peer_lane(struct peer *p, enum net_lane lane, uint32_t worker);
bool lend_may_dial(const struct lane *l);
void lend_link(struct link *l);  // Its handshake is done. The net's part of the link ends in any case.
void lend_recall(struct peer *p, bool is_dialled);

// link_tls.c
// Takes TLS a step further on a link that is securing. Returns true when the greeting may begin. The link may be closed.
bool link_tls_step(struct link *l);
void link_tls_report(struct link *l);  // Logs why a read failed during the greeting, if TLS is the cause.
// Returns true if an accepted link is plain although TLS is required, and tells the dialler and the log. `f` is the link's
// first frame, or NULL if that does not decode.
bool link_tls_refuses_plain(struct link *l, const struct frame *f);
// Returns true, and logs it, if an accepted link has begun TLS although this node has none.
bool link_tls_refuses_tls(struct link *l);
// Checks that an accepted link's certificate is for the host of the node that it greets as.
enum peer_refusal link_tls_judge(const struct link *l, const char *name, char *text);

// listen.c
enum rc listener_open(struct peer_net *n, const char *address);
void listener_begin(struct peer_net *n);  // After listener_open.
void listener_watch(struct peer_net *n);

// path.c
enum link_fault link_fault_of_refusal(enum peer_refusal why);
bool path_is_direct(const struct peer *p);      // It is alive, and neither direction is bridged.
struct peer *path_bridge(const struct peer *p);  // NULL if the path is direct, or the bridge has been removed.
void path_beat_arrives(struct peer *p, uint64_t now);  // Before the failure detector hears of it.
void path_fill_beat(const struct peer *to, struct peer_beat *b);
void path_direct_failed(struct peer *p, enum link_fault fault, uint64_t begun_at);
// Whether a refused dial, direct or through a bridge, may count towards the verdict "dead".
bool path_takes_refusal(struct peer *p, bool is_bridged);
void path_closed_by_peer(struct peer *p, bool is_bridged);  // In good order. It may make upcalls.
void path_probe_succeeded(struct peer *p, uint64_t now);
void path_control_opened(struct peer *p);  // The one that we dialled.
void path_run(struct peer *p, uint64_t now);
void path_describe(const struct peer *p, struct peer_info *out);

// tunnel.c
// Serves the FRAME_BRIDGE with which an accepted link begins. With RC_OK the link is closed. After RC_MALFORMED, or
// RC_DENIED for a request that no peer has signed, the caller ends it.
MUST_USE enum rc tunnel_open(struct link *l, const struct frame *f);
void tunnels_run(struct peer_net *n, uint64_t now);  // Closes those that have lost an end.
void tunnels_close(struct peer_net *n);

// dial.c
// Begins to connect. These two return 0 or an errno.
void dial_keep_alive(int fd, int idle_s);  // For either end of a connection between nodes.
void dial_reset_at_close(int fd);          // Likewise.
int dial_socket(const struct sockaddr_in6 *address, int *fd_out);
int dial_result(int fd);
size_t dial_packet_bytes(int fd);  // What fills one packet of the connection, up to PEER_PADDING_MAX.
void lane_dial(struct lane *l);
void lane_retry(struct lane *l);
void lane_reached(struct lane *l);     // Its direct dial has been greeted.
void lane_be_patient(struct lane *l);  // Its next retry has the longest pause.
// The connect of the lane's dial failed with that errno. Ends the link.
void lane_dial_failed(struct lane *l, int error);
bool lane_ask_bridge(struct lane *l);     // Its link has connected to the bridge. False if that cannot be asked.
void lane_bridge_failed(struct lane *l, bool is_refused);  // Ends the link. `is_refused`: by the peer's port.
void dial_forget(struct peer *p);  // Addresses known and lookups under way.
// "host:port", "[v6]:port". False if it is not of that shape.
bool address_split(const char *address, char *host, size_t host_max, uint16_t *port_out);
bool address_is_good(const char *address);  // It splits into a host and a port other than 0.
