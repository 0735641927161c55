// SPDX-License-Identifier: Apache-2.0
// A departure is offered only when the next orderly move would meet it, or when the group is at rest.
// Offering it while other nodes move would mostly give the same runs. Those that are left out differ in the
// order of packets on different links, or in when the other nodes see the clock move or hear of a restart.
#include "tests/explore/moves.h"
#include "consensus/raft/raft.h"
#include "tests/explore/checks.h"
#include "tests/explore/host.h"
#include "tests/explore/packet.h"
#include "tests/explore/transcript.h"

bool move_orderly(struct move *out)
{
    for (uint8_t n = 1; n <= shape.nodes; n++) {
        if (state.nodes[n].writes_count > 0 && !state.nodes[n].is_stalled) {
            *out = (struct move){.kind = MOVE_WRITE, .a = n};
            return true;
        }
    }
    const int next = packet_next();
    if (next < 0) {
        return false;
    }
    const struct packet *p = &state.shared.packets[next];
    const bool is_lost = p->from == state.shared.cut || p->to == state.shared.cut;
    *out = (struct move){.kind = is_lost ? MOVE_LOSE : MOVE_DELIVER, .a = (uint8_t)next};
    return true;
}

// ---- which departures are possible ----

struct offers {
    uint32_t kinds;
    uint32_t count;
    struct move *moves;
};

static void offer(struct offers *offers, enum move_kind kind, uint32_t a, uint32_t b)
{
    if (offers->kinds >> kind & 1) {
        require_bound(offers->count < DEPARTURES_AT_ONCE_MAX, "DEPARTURES_AT_ONCE_MAX");
        offers->moves[offers->count++] =
            (struct move){.kind = (uint8_t)kind, .a = (uint8_t)a, .b = (uint8_t)b};
    }
}

// Returns the node at which that orderly move takes place, or 0.
static uint32_t offer_faults(struct offers *offers, struct move next)
{
    if (next.kind == MOVE_WRITE) {
        offer(offers, MOVE_STALL, next.a, 0);
        return next.a;
    }
    const struct packet *p = &state.shared.packets[next.a];
    const bool is_lost = next.kind == MOVE_LOSE;
    offer(offers, MOVE_HOLD, next.a, 0);
    offer(offers, MOVE_OVERTAKE, next.a, 0);
    if (is_lost) {
        offer(offers, MOVE_HEAL, 0, 0);
    }
    for (uint32_t n = 1; n <= shape.nodes; n++) {
        if (n != state.shared.cut && (is_lost || n == p->from || n == p->to)) {
            offer(offers, MOVE_CUT, n, 0);
        }
    }
    return is_lost ? 0 : p->to;
}

static void offer_requests(struct offers *offers, uint32_t leader, const struct config *config)
{
    offer(offers, MOVE_PROPOSE, leader, 0);
    offer(offers, MOVE_READ, leader, 0);
    offer(offers, MOVE_STEP_DOWN, leader, 0);
    offer(offers, MOVE_ASK_LEASE, leader, 0);
    offer(offers, MOVE_USE_LEASE, leader, 0);
    for (uint32_t n = 1; n <= shape.nodes; n++) {
        const struct member *member = config_find(config, n);
        if (!member) {
            if (!(state.shared.removed >> n & 1)) {
                offer(offers, MOVE_ADD, leader, n);
            }
            continue;
        }
        offer(offers, MOVE_REMOVE, leader, n);
        if (n != leader) {
            offer(offers, member->is_voter ? MOVE_TRANSFER : MOVE_PROMOTE, leader, n);
            offer(offers, MOVE_RESET, leader, n);  // Only a leader acts on it.
        }
    }
}

static bool has_amnesiac_node(void)
{
    for (uint32_t n = 1; n <= shape.nodes; n++) {
        if (state.nodes[n].is_amnesiac) {
            return true;
        }
    }
    return false;
}

static void offer_at_node(struct offers *offers, uint32_t n)
{
    const struct node *node = &state.nodes[n];
    struct consensus_status status;
    raft_ops.status(node->replica, &status);
    if (status.role == ROLE_LEADER) {
        offer_requests(offers, n, status.config);
    } else {
        offer(offers, MOVE_CAMPAIGN, n, 0);
    }
    if (raft_ops.deadline(node->replica) != UINT64_MAX) {
        offer(offers, MOVE_TIMEOUT, n, 0);
    }
    if (status.applied > status.snapshot && !node->is_installing) {
        offer(offers, MOVE_SNAPSHOT, n, 0);
    }
    if (node->is_stalled) {
        offer(offers, MOVE_RESUME, n, 0);
    }
    for (uint32_t i = 0; i < state.shared.packets_count; i++) {
        if (state.shared.packets[i].is_held && state.shared.packets[i].to == n) {
            offer(offers, MOVE_RELEASE, i, 0);
        }
    }
    offer(offers, MOVE_CRASH, n, 0);
    if (!has_amnesiac_node()) {  // Nothing is promised once a majority has lost its disks.
        offer(offers, MOVE_WIPE, n, 0);
        offer(offers, MOVE_DAMAGE, n, 0);
    }
    for (uint32_t other = 1; other <= shape.nodes; other++) {
        if (other != n) {
            offer(offers, MOVE_VERDICT, n, other);
        }
    }
}

uint32_t move_departures(uint32_t kinds, struct move out[DEPARTURES_AT_ONCE_MAX])
{
    struct offers offers = {.kinds = kinds, .moves = out};
    struct move next;
    const bool is_at_rest = !move_orderly(&next);
    const uint32_t moving = is_at_rest ? 0 : offer_faults(&offers, next);
    for (uint32_t n = 1; n <= shape.nodes; n++) {
        if (is_at_rest || n == moving) {
            offer_at_node(&offers, n);
        }
    }
    offer(&offers, MOVE_WAIT, 0, 0);
    return offers.count;
}

// ---- making a move ----

static void tell_verdict(uint32_t n, uint32_t about, bool is_alive)
{
    struct consensus_out out;
    raft_ops.node_alive(state_enter(n)->replica, about, is_alive, state.shared.now_ns, &out);
    host_execute(n, &out);
}

static void doubt_for_a_moment(uint32_t n, uint32_t about)
{
    if (about != n && !(state.nodes[n].doubted >> about & 1)) {
        tell_verdict(n, about, false);
        tell_verdict(n, about, true);
    }
}

// The clock moves to the deadline. Other nodes' timers are late if theirs lie before it.
static void time_out(uint32_t n)
{
    struct node *node = state_enter(n);
    const uint64_t deadline = raft_ops.deadline(node->replica);
    if (deadline == UINT64_MAX) {
        return;
    }
    if (deadline > state.shared.now_ns) {
        state.shared.now_ns = deadline;
    }
    struct consensus_out out;
    raft_ops.timeout(node->replica, state.shared.now_ns, &out);
    host_execute(n, &out);
}

static void campaign(uint32_t candidate)
{
    for (uint32_t n = 1; n <= shape.nodes; n++) {
        struct consensus_status status;
        raft_ops.status(state.nodes[n].replica, &status);
        if (status.leader_node != 0) {
            doubt_for_a_moment(n, status.leader_node);
        }
    }
    time_out(candidate);
}

static void restart(uint32_t restarted)
{
    host_start(restarted, false);
    for (uint32_t n = 1; n <= shape.nodes; n++) {
        doubt_for_a_moment(n, restarted);
    }
}

static void reset_link(uint32_t leader, uint32_t peer)
{
    struct consensus_out out;
    raft_ops.link_reset(state_enter(leader)->replica, peer, state.shared.now_ns, &out);
    host_execute(leader, &out);
}

static void find_damage(uint32_t n)
{
    struct node *node = state_enter(n);
    node->is_amnesiac = true;
    struct consensus_out out;
    raft_ops.lost_memory(node->replica, state.shared.now_ns, &out);
    host_execute(n, &out);
}

static enum rc ask_read_barrier(struct replica *replica, struct consensus_out *out)
{
    require_bound(state.shared.reads_asked + 1 < READS_MAX, "READS_MAX");
    const uint8_t id = ++state.shared.reads_asked;
    state.shared.read_floors[id] = state.shared.committed.last;
    return raft_ops.read_barrier(replica, id, state.shared.now_ns, out);
}

static enum rc change_members(struct replica *replica, struct move move, struct consensus_out *out)
{
    struct member_change change = {.kind = MEMBER_ADD_LEARNER,
                                   .member = {.replica_id = move.b, .node_id = move.b}};
    if (move.kind != MOVE_ADD) {
        change.kind = move.kind == MOVE_PROMOTE ? MEMBER_PROMOTE : MEMBER_REMOVE;
    }
    const enum rc rc = raft_ops.change_members(replica, &change, state.shared.now_ns, out);
    if (rc == RC_OK && move.kind == MOVE_REMOVE) {
        state.shared.removed |= (uint8_t)(1u << move.b);
    }
    return rc;
}

// The engine may refuse a request. Its output is valid all the same.
static void request(struct move move)
{
    struct replica *replica = state_enter(move.a)->replica;
    struct consensus_out out;
    if (move.kind == MOVE_ASK_LEASE) {
        raft_ops.ask_lease(replica, state.shared.now_ns);
    }
    if (move.kind == MOVE_READ || move.kind == MOVE_ASK_LEASE) {
        (void)ask_read_barrier(replica, &out);
    } else if (move.kind == MOVE_TRANSFER) {
        (void)raft_ops.transfer(replica, move.b, state.shared.now_ns, &out);
    } else if (move.kind == MOVE_STEP_DOWN) {
        raft_ops.step_down(replica, state.shared.now_ns, &out);
    } else {
        (void)change_members(replica, move, &out);
    }
    host_execute(move.a, &out);
}

static void use_lease(uint32_t leader)
{
    const uint64_t length_ns = raft_ops.lease_left(state_enter(leader)->replica, state.shared.now_ns);
    if (length_ns > 0) {
        state.shared.lease_until_ns[leader] = state.shared.now_ns + length_ns;
        check_lease_holders();
    }
}

static void move_packet(struct move move)
{
    if (move.kind == MOVE_HOLD) {
        state.shared.packets[move.a].is_held = true;
        return;
    }
    const struct packet p = packet_take(move.a);
    if (move.kind == MOVE_OVERTAKE) {
        state.shared.packets[state.shared.packets_count++] = p;
    } else if (move.kind != MOVE_LOSE) {
        host_receive(&p);
    }
}

void move_make(struct move move)
{
    switch ((enum move_kind)move.kind) {
    case MOVE_WRITE:
        host_complete_write(move.a);
        break;
    case MOVE_DELIVER:
    case MOVE_LOSE:
    case MOVE_HOLD:
    case MOVE_RELEASE:
    case MOVE_OVERTAKE:
        move_packet(move);
        break;
    case MOVE_PROPOSE:
        host_propose(move.a);
        break;
    case MOVE_READ:
    case MOVE_TRANSFER:
    case MOVE_STEP_DOWN:
    case MOVE_ADD:
    case MOVE_PROMOTE:
    case MOVE_REMOVE:
    case MOVE_ASK_LEASE:
        request(move);
        break;
    case MOVE_SNAPSHOT:
        host_take_snapshot(move.a);
        break;
    case MOVE_USE_LEASE:
        use_lease(move.a);
        break;
    case MOVE_WAIT:
        state.shared.now_ns += CONSENSUS_LEASE_NS * 3 / 5;
        break;
    case MOVE_TIMEOUT:
        time_out(move.a);
        break;
    case MOVE_CAMPAIGN:
        campaign(move.a);
        break;
    case MOVE_VERDICT:
        state_enter(move.a)->doubted ^= (uint8_t)(1u << move.b);
        tell_verdict(move.a, move.b, !(state.nodes[move.a].doubted >> move.b & 1));
        break;
    case MOVE_RESET:
        reset_link(move.a, move.b);
        break;
    case MOVE_DAMAGE:
        find_damage(move.a);
        break;
    case MOVE_WIPE:
        state.nodes[move.a].disk = (struct disk){0};
        state.nodes[move.a].is_amnesiac = true;
        restart(move.a);
        break;
    case MOVE_CRASH:
        restart(move.a);
        break;
    case MOVE_CUT:
    case MOVE_HEAL:
        state.shared.cut = move.a;
        break;
    case MOVE_STALL:
    case MOVE_RESUME:
        state_enter(move.a)->is_stalled = move.kind == MOVE_STALL;
        break;
    }
}
