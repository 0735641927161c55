// SPDX-License-Identifier: Apache-2.0
// The states of a client with their allowed moves, and its invariants.
#include "node/base/moves.h"
#include "node/protocol/mqtt/client.h"

// A client goes back to MQTT_CLAIMING if somebody else has written the record first.
static const uint32_t CLIENT_MOVES[MQTT_STATES] = {
    [MQTT_NEW] = MOVE_TO(MQTT_LOGGING_IN) | MOVE_TO(MQTT_CLOSED),
    [MQTT_LOGGING_IN] = MOVE_TO(MQTT_CHECKING) | MOVE_TO(MQTT_CLOSED),
    [MQTT_CHECKING] = MOVE_TO(MQTT_CLAIMING) | MOVE_TO(MQTT_CLOSED),
    [MQTT_CLAIMING] = MOVE_TO(MQTT_BEGINNING) | MOVE_TO(MQTT_CLOSED),
    [MQTT_BEGINNING] = MOVE_TO(MQTT_CLAIMING) | MOVE_TO(MQTT_OPEN) | MOVE_TO(MQTT_CLOSED),
    [MQTT_OPEN] = MOVE_TO(MQTT_CLOSED),
    [MQTT_CLOSED] = MOVE_TO(MQTT_DRAINING),
    [MQTT_DRAINING] = MOVE_TO(MQTT_STORING),
    [MQTT_STORING] = MOVE_TO(MQTT_ENDED),
};

void mqtt_check_invariants(const struct mqtt_client *c)
{
    const bool is_connecting = c->state > MQTT_NEW && c->state < MQTT_OPEN;
    mqtt_steps_check(&c->steps);
    assert(!is_connecting || c->request);
    assert(mqtt_is_closed(c) || c->was_accepted == (c->state == MQTT_OPEN));
    assert(!mqtt_is_closed(c) || c->conn.state >= CONNECTION_FINISHING);
    assert(c->state != MQTT_ENDED || c->conn.state >= CONNECTION_CLOSED);
    assert(mqtt_takeover_successor(&c->takeover) == MQTT_NO_SUCCESSOR || mqtt_is_closed(c));
    assert(c->state >= MQTT_BEGINNING ||
           (mqtt_subscriptions_count(&c->subscriptions) == 0 && !mqtt_session_is_saving(&c->session_state)));
    assert(c->state != MQTT_OPEN || !c->is_lasting ||
           mqtt_session_ownership(&c->session_state) == MQTT_HAS_RECORD);
    assert(c->was_accepted || !mqtt_publish_is_active(&c->publishing));
    mqtt_session_check(&c->session_state);
    assert(mqtt_window_used(&c->window) <= mqtt_flights_ids_count(&c->flights));
    assert(c->state < MQTT_DRAINING || !mqtt_sources_are_running(&c->sources));
    assert(c->state < MQTT_STORING ||
           (mqtt_steps_state(&c->steps) != MQTT_ANSWER && !mqtt_publish_is_active(&c->publishing)));
    assert(c->state != MQTT_ENDED || !mqtt_session_is_saving(&c->session_state));
}

void mqtt_move(struct mqtt_client *c, enum mqtt_state next)
{
    assert(move_is_allowed(CLIENT_MOVES, c->state, next));
    c->state = next;
    c->was_accepted |= next == MQTT_OPEN;
    mqtt_check_invariants(c);
}
