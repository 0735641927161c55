// SPDX-License-Identifier: Apache-2.0
// links: world
// The commits that a packet with thousands of filters waits for. Only syncs take time, so its duration gives
// their number. With V=1 in the environment, the program prints them.
#include "tests/unit/node/mqtt/mqtt_fixture.h"

enum { SYNC_MS = 2, BATCH = 128, SUBSCRIPTIONS_MAX = 10000 };
enum { OTHER_COMMITS = 16 };  // For the session's queues and its record.
enum { STORE_SYNCS = 1 };     // For each batch: the metadata store also syncs its own file after 2,048 rows.

static struct peer *begin(bool is_lasting)
{
    // The simulator's small log files would add the syncs of new files.
    fixture_begin(1, "warren.wal_file_bytes = 64MiB\nwarren.memtable_bytes = 64MiB");
    world_set_delays(fixture.world, SYNC_MS * SIM_MS, 0);
    return mqtt_open((struct login){.node = 1, .id = "hub", .is_lasting = is_lasting});
}

// The filters take their QoS from the digits of `qos` in turn. It is NULL for an UNSUBSCRIBE.
static uint64_t commits_for(struct peer *p, uint32_t count, const char *qos, uint8_t last_reason)
{
    struct buf rest = {0};
    buf_bytes(&rest, "\0\1\0", 3);
    for (uint32_t i = 0; i < count; i++) {
        char filter[32];
        snprintf(filter, sizeof(filter), "site/%u/+", i);
        mqtt_put_text(&rest, filter);
        if (qos) {
            buf_u8(&rest, (uint8_t)(qos[i % strlen(qos)] - '0'));
        }
    }
    mqtt_add(p, (uint8_t)((qos ? MQTT_SUBSCRIBE : MQTT_UNSUBSCRIBE) << 4 | 2), &rest);
    const uint64_t began_ms = now_ms();
    ck_assert_uint_eq(mqtt_expect(p, qos ? MQTT_SUBACK : MQTT_UNSUBACK), last_reason);
    const uint64_t commits = (now_ms() - began_ms) / SYNC_MS;
    if (getenv("V")) {
        printf("%u filters, QoS %s: %u commits\n", count, qos ? qos : "none", (unsigned)commits);
        fflush(stdout);
    }
    return commits;
}

static uint64_t allowed(uint32_t count, uint64_t commits_per_batch)
{
    return (count / BATCH + 1) * commits_per_batch + OTHER_COMMITS;
}

START_TEST(filters_of_two_qos_that_share_no_topic_share_their_commits)
{
    enum { COUNT = 1000 };
    struct peer *p = begin(_i);
    ck_assert_uint_le(commits_for(p, COUNT, "01", 1), allowed(COUNT, 3));
    ck_assert_uint_le(commits_for(p, COUNT, NULL, MQTT_SUCCESS), allowed(COUNT, 6));
    fixture_end();
}
END_TEST

START_TEST(the_commits_grow_no_faster_than_the_filters)
{
    const uint32_t count = _i < 2 ? 1000 : SUBSCRIPTIONS_MAX;
    const bool is_lasting = _i % 2;
    struct peer *p = begin(is_lasting);
    const uint64_t subscribing = commits_for(p, count, "1", 1);
    const uint64_t unsubscribing = commits_for(p, count, NULL, MQTT_SUCCESS);
    ck_assert_uint_le(subscribing, allowed(count, 1 + STORE_SYNCS));
    ck_assert_uint_le(unsubscribing, allowed(count, (is_lasting ? 2 : 1) + STORE_SYNCS));
    fixture_end();
}
END_TEST

START_TEST(filters_beyond_the_limit_wait_for_no_commit)
{
    ck_assert_uint_le(commits_for(begin(true), 4 * SUBSCRIPTIONS_MAX, "1", MQTT_QUOTA_EXCEEDED),
                      allowed(SUBSCRIPTIONS_MAX, 1 + STORE_SYNCS));
    fixture_end();
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("mqtt_many_filters");
    tcase_set_timeout(tests, 240);
    tcase_add_loop_test(tests, filters_of_two_qos_that_share_no_topic_share_their_commits, 0, 2);
    tcase_add_loop_test(tests, the_commits_grow_no_faster_than_the_filters, 0, 4);
    tcase_add_test(tests, filters_beyond_the_limit_wait_for_no_commit);
    return suite_run("mqtt_many_filters", tests);
}
