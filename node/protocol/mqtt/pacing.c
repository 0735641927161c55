// SPDX-License-Identifier: Apache-2.0
// Sharing a worker's turns between a publisher and its subscribers.
//
// A subscriber gets at most one window of messages in a turn, while one read brings hundreds from a
// publisher. Turns would then be long, and the subscriber would fall behind however fast it is. So for a few
// turns after a publisher's message has filled a window, only a window of its messages are handled in
// each.
//
// The publisher never waits for a subscriber: the next turn follows at once, and a subscriber that does not
// acknowledge gets no message that could renew the limit. If two publishers share a slot, one is not limited.
#include "node/base/minmax.h"
#include "node/protocol/mqtt/service.h"

enum {
    PACED_TURNS = 16,   // Enough for the round trip of a nearby subscriber.
    PUBLISHES_MIN = 10  // With fewer, the fixed cost of a turn would slow the publisher too much.
};

void mqtt_pacing_note(struct mqtt_service *s, uint64_t connection, uint32_t window)
{
    if (connection != 0) {
        const uint32_t most = max_u32(max_u32(window, s->settings.prefetch), PUBLISHES_MIN);
        s->paced[connection % MQTT_PACED_SLOTS] =
            (struct mqtt_paced){connection, s->turns + PACED_TURNS, most};
    }
}

uint32_t mqtt_pacing_limit(const struct mqtt_service *s, uint64_t connection)
{
    const struct mqtt_paced *paced = &s->paced[connection % MQTT_PACED_SLOTS];
    if (paced->connection != connection || s->turns >= paced->until_turn) {
        return UINT32_MAX;
    }
    return paced->publishes_max;
}
