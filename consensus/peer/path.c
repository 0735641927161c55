// SPDX-License-Identifier: Apache-2.0
// Chooses how this node dials a peer: directly, or through a third node that passes the bytes on (tunnel.c).
//
// Each heartbeat lists the nodes that its sender hears steadily over direct links. A peer that we cannot
// reach, and that another node lists, is running, so the fault lies in the link. A node lists no peer that it
// reaches through a bridge, which keeps every bridge to one hop.
//
// A path is given up for a failure only after the failure detector has stopped calling the peer alive. The
// redials that tell a dead process from a lost link therefore always take the path that last worked, and no
// verdict waits for a bridge. While a peer is bridged, a probe repeats the handshake on the direct path.
//
// The proof of a control link or a probe is padded to a full packet, and so is one heartbeat in each second.
// A path that loses large packets thus fails like one that loses all.
//
// Each node chooses for the links that it dials, so the two directions may take different paths.
#include "consensus/peer/peer_internal.h"
#include "node/base/log.h"
#include "node/base/minmax.h"
#include "node/base/units.h"

#define HEARD_NS (500 * NS_PER_MS)  // A longer gap between heartbeats ends a steady period.
#define STEADY_NS NS_PER_S          // A node that has just come back gets this long to connect to everyone.
#define ECHO_NS (300 * NS_PER_MS)   // A new link of the peer's gets this long to bring an echo.
#define DOUBT_NS (700 * NS_PER_MS)  // From the verdict "suspect" until silence counts against the path.
#define SHUNNED_NS NS_PER_S         // A bridge that has failed is not asked again for this long.
#define PROBE_NS (500 * NS_PER_MS)  // Between two probes that succeed.
#define STABLE_NS (5 * NS_PER_S)    // The bridge ends when all probes have succeeded for this long.

const char *link_fault_text(enum link_fault fault)
{
    static const char *const texts[] = {
        [LINK_FAULT_NONE] = "no attempt to connect has failed",
        [LINK_FAULT_REFUSED] = "connections are refused",
        [LINK_FAULT_TIMED_OUT] = "connections time out",
        [LINK_FAULT_UNREACHABLE] = "there is no route to the host",
        [LINK_FAULT_RESET] = "connections are reset",
        [LINK_FAULT_UNRESOLVED] = "the host name cannot be resolved",
        [LINK_FAULT_LARGE_PACKETS] = "small packets arrive and large ones do not, as with a wrong MTU",
        [LINK_FAULT_CERTIFICATE] = "a TLS certificate is refused",
        [LINK_FAULT_TLS] = "the TLS settings differ",
        [LINK_FAULT_SECRET] = "the cluster secrets differ",
        [LINK_FAULT_DENIED] = "the handshake is refused",
    };
    return texts[fault];
}

const char *link_fault_obstacle(enum link_fault fault)
{
    switch (fault) {
    case LINK_FAULT_TIMED_OUT:
    case LINK_FAULT_UNREACHABLE:
        return "its address does not answer";
    case LINK_FAULT_UNRESOLVED:
    case LINK_FAULT_LARGE_PACKETS:
        return link_fault_text(fault);
    default:
        return NULL;
    }
}

enum link_fault link_fault_of_refusal(enum peer_refusal why)
{
    if (why == REFUSED_TLS) {
        return LINK_FAULT_TLS;
    }
    if (why == REFUSED_CERTIFICATE) {
        return LINK_FAULT_CERTIFICATE;
    }
    return why == REFUSED_SECRET ? LINK_FAULT_SECRET : LINK_FAULT_DENIED;
}

// ---- Who reaches whom ----

static bool is_alive(const struct peer *p)
{
    return p->liveness.verdict == NODE_ALIVE;
}

bool path_is_direct(const struct peer *p)
{
    const struct link *in = p->lanes[LANE_CONTROL].in;
    return is_alive(p) && p->path.bridge == 0 && !(in && in->is_bridged);
}

static bool is_steady(const struct peer *p, uint64_t now)
{
    return p->node_id != 0 && path_is_direct(p) && now < p->liveness.heard_at + HEARD_NS &&
           now >= p->path.steady_at + STEADY_NS;
}

void path_beat_arrives(struct peer *p, uint64_t now)
{
    if (!is_alive(p) || now >= p->liveness.heard_at + HEARD_NS) {
        p->path.steady_at = now;
    }
}

void path_fill_beat(const struct peer *to, struct peer_beat *b)
{
    const uint64_t now = net_now(to->net);
    list_each(item, &to->net->peers)
    {
        const struct peer *p = list_entry(item, struct peer, item);
        if (p != to && is_steady(p, now) && b->reaches_len < PEER_REACHES_MAX) {
            b->reaches[b->reaches_len++] = p->node_id;
        }
    }
}

static bool lists(const struct peer *third, const struct peer *p)
{
    for (uint32_t i = 0; i < third->beat.reaches_len; i++) {
        if (third->beat.reaches[i] == p->node_id) {
            return true;
        }
    }
    return false;
}

struct witnesses {
    uint32_t count;
    const struct peer *next;  // The one after the last bridge that failed, in the cyclic order of node ids.
};

// Finds the nodes that reach both this one and the peer.
static struct witnesses find_witnesses(const struct peer *p, uint64_t now)
{
    struct witnesses found = {0};
    const uint32_t first_id = p->path.shunned + 1;
    list_each(item, &p->net->peers)
    {
        const struct peer *third = list_entry(item, struct peer, item);
        if (third == p || !is_steady(third, now) || !lists(third, p)) {
            continue;
        }
        found.count++;
        if (!found.next || third->node_id - first_id < found.next->node_id - first_id) {
            found.next = third;
        }
    }
    return found;
}

struct peer *path_bridge(const struct peer *p)
{
    return p->path.bridge != 0 ? map_get(&p->net->by_id, p->path.bridge) : NULL;
}

// ---- What became of a dial ----

static void direct_works(struct peer *p)
{
    p->path.is_failing = false;
    p->path.is_refusal_misleading = false;
}

void path_direct_failed(struct peer *p, enum link_fault fault, uint64_t begun_at)
{
    struct path *r = &p->path;
    if (fault == LINK_FAULT_LARGE_PACKETS && r->fault != fault) {
        log_warning("the link to node %s is broken (%s)", p->name, link_fault_text(fault));
    }
    if (link_fault_obstacle(fault) != link_fault_obstacle(r->fault)) {
        net_changed(p->net);
    }
    r->fault = fault;
    r->is_failing = true;
    // A peer that has answered the hello was not away when the dial began.
    r->failed_at = fault == LINK_FAULT_LARGE_PACKETS ? net_now(p->net) : begun_at;
    if (fault == LINK_FAULT_REFUSED) {
        r->refused_at = begun_at;
    }
    if (fault != LINK_FAULT_REFUSED) {
        r->is_refusal_misleading = false;
    } else if (r->bridge != 0 && link_is_open(p->lanes[LANE_CONTROL].out)) {
        r->is_refusal_misleading = true;
    }
}

// A firewall that answers with resets looks much like a process that is gone. But the kernel closes the
// connections that a process had dialled in good order. A refusal therefore waits for such a close, which was
// sent at the same moment if the process is gone. If the close is lost, the peer is only suspected.
bool path_takes_refusal(struct peer *p, bool is_bridged)
{
    struct path *r = &p->path;
    if (r->is_refusal_misleading && !is_bridged) {
        return false;
    }
    r->is_refusal_held = r->closed_at < p->liveness.heard_at;
    return !r->is_refusal_held;
}

void path_closed_by_peer(struct peer *p, bool is_bridged)
{
    const uint64_t now = net_now(p->net);
    p->path.closed_at = now;
    p->path.has_closed_directly |= !is_bridged;
    if (p->path.is_refusal_held) {
        p->path.is_refusal_held = false;
        struct liveness_out out;
        liveness_refused(&p->liveness, now, now, true, &out);
        peer_verdicts(p, &out);
    }
}

void path_probe_succeeded(struct peer *p, uint64_t now)
{
    if (p->path.is_failing) {
        p->path.working_at = now;
    }
    direct_works(p);
    retry_reset(&p->probe.redial);
    p->probe.redial.at_ns = now + PROBE_NS;
}

void path_control_opened(struct peer *p)
{
    struct path *r = &p->path;
    const struct peer *bridge = path_bridge(p);
    r->is_refusal_held = false;
    if (bridge) {
        r->has_bridge_failed = false;
        r->is_refusal_misleading = r->is_failing && r->fault == LINK_FAULT_REFUSED;
        if (r->logged_bridge != r->bridge) {
            log_warning("the link to node %s is broken (%s); node %s bridges it", p->name,
                        link_fault_text(r->fault), bridge->name);
        }
    } else {
        direct_works(p);
        r->fault = LINK_FAULT_NONE;
        if (r->logged_bridge != 0) {
            log_notice("the link to node %s is direct again", p->name);
        }
    }
    r->logged_bridge = r->bridge;
}

// ---- Choosing ----

// The peer's links stay. It chooses their path itself.
static void take_path(struct peer *p, uint32_t bridge, uint64_t now)
{
    if (bridge != 0) {
        const struct peer *third = map_get(&p->net->by_id, bridge);
        assert(third != p);
        assert(!third || path_is_direct(third));  // A bridge has one hop.
        assert(p->path.is_failing);
        assert(p->path.fault < LINK_FAULT_CERTIFICATE);  // It never gets round a refusal.
    }
    for (int i = 0; i < PEER_LANES; i++) {
        struct lane *l = &p->lanes[i];
        if (l->out) {
            (link_is_open(l->out) ? link_lost : link_close)(l->out);
        }
        retry_reset(&l->redial);
    }
    if (bridge == 0 && p->probe.out) {
        link_close(p->probe.out);
    }
    p->probe.redial.at_ns = now;
    p->path.bridge = bridge;
    p->path.has_bridge_failed = false;
    p->path.is_refusal_held = false;
}

// Packets that are dropped close no connection. Without a link from the peer there can be no echo, so the
// silence then says nothing about our own. A peer that stands still is silent too. A witness that is late
// itself can list it for up to three times HEARD_NS, which DOUBT_NS outlasts.
static bool is_silent(const struct peer *p, uint64_t now)
{
    const struct lane *control = &p->lanes[LANE_CONTROL];
    return !is_alive(p) && now >= p->path.alive_at + DOUBT_NS && link_is_open(control->out) && control->in &&
           now >= control->out->opened_at + LIVENESS_SILENT_NS && now >= control->in->opened_at + ECHO_NS;
}

// A bridge is no help against a refused handshake, which it would only pass on. A dial that was begun before
// any other node heard the peer may have failed because the peer was away.
static bool needs_bridge(const struct path *r)
{
    return r->is_failing && r->fault < LINK_FAULT_CERTIFICATE && r->failed_at + STEADY_NS >= r->witnessed_at;
}

static uint32_t choose_bridge(const struct path *r, const struct witnesses *w, uint64_t now)
{
    if (!w->next || (w->next->node_id == r->shunned && now < r->shunned_at + SHUNNED_NS)) {
        return 0;
    }
    return w->next->node_id;
}

static void run_direct(struct peer *p, const struct witnesses *w, uint64_t now)
{
    const uint32_t bridge = choose_bridge(&p->path, w, now);
    if (is_alive(p) || bridge == 0) {
        return;
    }
    if (p->liveness.verdict == NODE_DEAD && now < p->path.alive_at + STEADY_NS) {
        return;  // The others are about to find that too, and a quick restart must not end up bridged.
    }
    if (is_silent(p, now)) {
        path_direct_failed(p, LINK_FAULT_TIMED_OUT, now);
    }
    if (needs_bridge(&p->path)) {
        take_path(p, bridge, now);
    }
}

static bool is_bridge_in_doubt(const struct peer *p, const struct peer *bridge, uint64_t now)
{
    return !is_alive(p) &&
           (p->path.has_bridge_failed || !path_is_direct(bridge) || !lists(bridge, p) || is_silent(p, now));
}

static void run_bridged(struct peer *p, uint64_t now)
{
    struct path *r = &p->path;
    const struct peer *bridge = path_bridge(p);
    if (!r->is_failing && now >= r->working_at + STABLE_NS) {
        take_path(p, 0, now);
        return;
    }
    if (bridge && !is_bridge_in_doubt(p, bridge, now)) {
        return;
    }
    r->shunned = r->bridge;
    r->shunned_at = now;
    const struct witnesses others = find_witnesses(p, now);
    const uint32_t next = needs_bridge(r) ? choose_bridge(r, &others, now) : 0;
    // One of the nodes may only be slow, so open links are not closed for a path that is known to fail.
    const bool has_no_better_path = next == 0 && r->is_failing;
    if (bridge && has_no_better_path && link_is_open(p->lanes[LANE_CONTROL].out)) {
        return;
    }
    take_path(p, next, now);
}

// It needs no deadline: whatever it waits for involves another node, whose heartbeats keep the net running.
void path_run(struct peer *p, uint64_t now)
{
    struct path *r = &p->path;
    const struct witnesses w = find_witnesses(p, now);
    if (w.count == 0 || r->witnessed_at == 0) {
        r->witnessed_at = w.count > 0 ? now : 0;
    }
    if (is_alive(p)) {
        r->alive_at = now;
    }
    if (r->bridge == 0) {
        run_direct(p, &w, now);
    } else {
        run_bridged(p, now);
    }
}

void path_describe(const struct peer *p, struct peer_info *out)
{
    const struct path *r = &p->path;
    const uint64_t now = net_now(p->net);
    out->fault = r->fault;
    if (is_alive(p)) {
        const struct peer *bridge = path_bridge(p);
        out->bridge = bridge ? bridge->name : NULL;
        return;
    }
    // If the peer runs, a refusal that came through a bridge is what keeps it away, whatever ails the direct
    // path.
    const struct witnesses w = find_witnesses(p, now);
    const bool is_network_fault = r->fault != LINK_FAULT_NONE && r->fault < LINK_FAULT_CERTIFICATE;
    if (p->refusal != REFUSED_NONE && (w.count > 0 || !is_network_fault)) {
        out->fault = link_fault_of_refusal(p->refusal);
    }
    // The others' heartbeats go on listing a node for a moment after it has stopped.
    const uint64_t since = max_u64(r->witnessed_at, r->alive_at);
    if (w.next && r->witnessed_at != 0 && now >= since + HEARD_NS) {
        out->seen_by = w.next->name;
        out->seen_by_count = w.count;
        out->cut_ns = now - since;
    } else if (r->alive_at == 0) {
        out->has_stopped = r->fault == LINK_FAULT_REFUSED;
    } else {
        out->has_stopped =
            p->liveness.verdict == NODE_DEAD && r->closed_at != 0 && r->closed_at + STEADY_NS >= r->alive_at;
    }
    // Without a recent refusal, a new process may be running unseen.
    const bool still_refuses = now < r->refused_at + STEADY_NS;
    out->is_end_proven =
        out->has_stopped && p->liveness.verdict == NODE_DEAD && r->has_closed_directly && still_refuses;
}
