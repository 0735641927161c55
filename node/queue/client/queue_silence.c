// SPDX-License-Identifier: Apache-2.0
// What a session does when its leader does not answer (decision 45).
//
// Silence may only mean that the link is slow, and a new attach would void the answers that are on their way.
// So the session stays, and asks who leads. That question follows everything that it has sent, and the reply
// follows every answer. Only the reply makes it attach again, or a reply from another node that leads.
//
// The question is a QUEUE_ITEM_INFO. Its `attach` is not 0, and comes back.
#include "node/queue/queue_pair.h"
#include "node/queue/wire/queue_parts.h"

#define TO_ANOTHER_MEMBER UINT32_MAX  // As `attach`. Any other value counts the session's silences.

static bool is_silent(const struct queue_session *s)
{
    return s->silent_since > s->asked_at && s->place.lane;
}

bool queue_client_is_led(const struct queue_session *s)
{
    const uint64_t now = queue_service_now(s->service);
    if (is_silent(s) && now - s->place.lane->heard_at < QUEUE_LEADERLESS_NS) {
        return true;  // The node is still answering what others sent earlier.
    }
    if (s->state == SESSION_ATTACHED) {
        return !is_silent(s) || now - s->silent_since < QUEUE_LEADERLESS_NS;
    }
    return now - s->led_at < QUEUE_LEADERLESS_NS;
}

uint64_t queue_client_led_at(const struct queue_session *s)
{
    assert(s->state == SESSION_ATTACHED);
    return is_silent(s) ? s->silent_since : queue_service_now(s->service);
}

static void ask(const struct queue_session *s, struct queue_lane *lane, uint32_t number)
{
    queue_lane_end(lane, queue_lane_begin(lane, QUEUE_ITEM_INFO, s->link->group, s->id, number));
}

// One session asks for all those of its link.
static void ask_other_members(const struct queue_session *s, uint64_t now)
{
    struct queue_link *l = s->link;
    if (now < l->ask_members_at) {
        return;
    }
    l->ask_members_at = now + QUEUE_ATTACH_TIMEOUT_NS;
    for (uint32_t i = 0; i < l->target.members_count; i++) {
        const uint32_t node = l->target.members[i].node_id;
        struct queue_place place;
        if (node != s->place.node && queue_link_place_at(l, node, &place)) {
            ask(s, place.lane, TO_ANOTHER_MEMBER);
        }
    }
}

// Whether no answer can be expected yet.
static bool is_under_way(const struct queue_session *s)
{
    if (s->server) {
        return true;  // On this worker nothing gets lost.
    }
    const bool is_owed_nothing = s->sent[QUEUE_STREAM_PUBLISH] == s->applied[QUEUE_STREAM_PUBLISH] &&
                                 s->sent[QUEUE_STREAM_CONTROL] == s->applied[QUEUE_STREAM_CONTROL];
    return (is_owed_nothing &&
            (budget_is_waiting(&s->waiter) || (s->state == SESSION_ATTACHED && queue_pair_holds(s)))) ||
           (s->place.lane &&
            queue_lane_is_sending(s->place.lane, QUEUE_ITEM_COMMANDS, s->link->group, s->id)) ||
           queue_lanes_receives(&s->service->lanes, s->link->group, s->id);
}

static bool is_suspected(const struct queue_service *q, uint32_t node)
{
    const struct queue_node *n = map_get(&q->nodes, node);
    return n && n->is_known && n->verdict != NODE_ALIVE;
}

static void attach_again(struct queue_session *s)
{
    queue_session_seek(s);
    queue_link_seek(s->link, 0);
}

void queue_session_check(struct queue_session *s, uint64_t now)
{
    if (!queue_session_waits(s)) {
        return;
    }
    if (is_under_way(s)) {
        s->asked_at = now;
    }
    const bool is_attached = s->state == SESSION_ATTACHED;
    const bool is_late =
        now >= s->asked_at + (is_attached ? QUEUE_ANSWER_TIMEOUT_NS : QUEUE_ATTACH_TIMEOUT_NS);
    if ((is_attached && s->needs_query) || (is_late && !s->place.lane)) {
        attach_again(s);
    } else if (is_late && is_suspected(s->service, s->place.node)) {
        queue_link_failed(s->link, s->place.node, 0);  // Not even heartbeats come from there.
    } else if (is_late && retry_is_due(&s->question, now)) {
        if (!is_silent(s)) {
            s->silent_since = now;
            s->silences = s->silences % (TO_ANOTHER_MEMBER - 1) + 1;
        }
        retry_later(&s->question, RETRY_FAILED, now);
        ask(s, s->place.lane, s->silences);
        ask_other_members(s, now);
    }
}

void queue_client_leader_named(struct queue_session *s, uint32_t number, bool leads, uint32_t leader_node)
{
    if (!is_silent(s) || !queue_session_waits(s)) {
        return;
    }
    if (number == TO_ANOTHER_MEMBER && leads && leader_node != s->place.node) {
        queue_link_redirect(s->link, leader_node);
    } else if (number == s->silences && leads) {
        s->link->leader_node = s->place.node;
        attach_again(s);  // Something was lost, or the commit is slow. The attach tells which.
        s->led_at = queue_service_now(s->service);
    } else if (number == s->silences) {
        queue_client_not_leader(s, s->attach, s->place.node, leader_node, false);
    }
}
