// SPDX-License-Identifier: Apache-2.0
// links: world
// How long three nodes keep the messages of a backup's cut (docs/reference/backup.md).
#include "node/mgmt/backup/backup_batch.h"
#include "tests/unit/node/protocol_fixture.h"

enum { IDLE_MS = 60000, CUTS_MAX = 4, MESSAGES = 3 };
static const char *const TYPES[] = {"quorum", "classic"};

// ---- helpers ----

static void keep_answer(void *ctx, const json_t *answer)
{
    ck_assert_ptr_nonnull(answer);
    *(json_t **)ctx = json_deep_copy(answer);
}

// The backup runs through node 2. Returns the answer's number or flag at `field`, and 0 if it has none.
static json_int_t ask(json_t *request, const char *field)
{
    json_t *answer = NULL;
    world_command(fixture.world, 2, request, keep_answer, &answer);
    while (!answer) {
        wait_ms(10);
    }
    json_t *value = json_object_get(answer, field);
    const json_int_t number = json_integer_value(value) + json_is_true(value);
    json_decref(answer);
    return number;
}

static json_int_t make_cut(void)
{
    json_t *request = world_request("backup_cut", NULL);
    json_object_set_new(request, "format", json_integer(BACKUP_VERSION));
    const json_int_t cut = ask(request, "cut");
    ck_assert_int_ne(cut, 0);
    return cut;
}

static json_int_t read_queue(json_int_t cut, const char *queue, const char *type, const char *field)
{
    json_t *request = world_request("backup_read", NULL);
    json_object_update_new(request, json_pack("{s:I, s:s, s:s}", "cut", cut, "queue", queue, "type", type));
    return ask(request, field);
}

// The queue "q" on node 1 is purged after the cut, so that only the cut has its messages.
static json_int_t cut_and_purge(const char *type)
{
    fixture_begin(3, NULL);
    struct peer *client = peer_open(DIALECT_AMQP09, 0);
    amqp09_declare(client, "q", type, 0);
    for (int i = 0; i < MESSAGES; i++) {
        amqp09_publish(client, "q", 100);
    }
    ck_assert_uint_eq(world_queue_leader(fixture.world, "/", "q"), 1);
    const json_int_t cut = make_cut();
    ck_assert_int_eq(ask(world_request("purge_queue", "q", NULL), "exit"), 0);
    return cut;
}

// ---- tests ----

START_TEST(a_backup_may_pause_for_a_minute)
{
    const json_int_t cut = cut_and_purge(TYPES[_i]);
    wait_ms(IDLE_MS - 1000);
    ck_assert_int_eq(read_queue(cut, "q", TYPES[_i], "messages"), MESSAGES);
    fixture_end();
}
END_TEST

START_TEST(a_backup_without_progress_loses_its_cut)
{
    const json_int_t cut = cut_and_purge(TYPES[_i]);
    wait_ms(IDLE_MS + 10000);
    ck_assert(read_queue(cut, "q", TYPES[_i], "is_cut_lost"));
    fixture_end();
}
END_TEST

START_TEST(the_cut_of_a_backup_whose_node_has_died_is_released)
{
    const json_int_t cut = cut_and_purge(TYPES[_i]);
    ck_assert(world_inject(fixture.world, WORLD_KILL, 2, 0, SIM_S));
    wait_ms(IDLE_MS + 10000);
    ck_assert(read_queue(cut, "q", TYPES[_i], "is_cut_lost"));
    fixture_end();
}
END_TEST

START_TEST(progress_on_other_queues_keeps_the_cut_on_every_node)
{
    const json_int_t cut = cut_and_purge(TYPES[_i]);
    struct peer *client = peer_open_at(2, DIALECT_AMQP09, 0);
    static const char *const OTHERS[] = {"a", "b", "c"};
    for (size_t i = 0; i < sizeof(OTHERS) / sizeof(OTHERS[0]); i++) {
        amqp09_declare(client, OTHERS[i], "classic", 0);
        wait_ms(IDLE_MS - 10000);
        ck_assert_int_eq(read_queue(cut, OTHERS[i], "classic", "exit"), 0);
    }
    ck_assert_int_eq(read_queue(cut, "q", TYPES[_i], "messages"), MESSAGES);
    fixture_end();
}
END_TEST

START_TEST(one_backup_too_many_ends_the_oldest_cut)
{
    const json_int_t cut = cut_and_purge("quorum");
    for (int others = CUTS_MAX - 1 + _i; others > 0; others--) {
        make_cut();
    }
    ck_assert_int_eq(read_queue(cut, "q", "quorum", "is_cut_lost"), _i);
    fixture_end();
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("backup_cut");
    tcase_set_timeout(tests, 60);
    tcase_add_loop_test(tests, a_backup_may_pause_for_a_minute, 0, 2);
    tcase_add_loop_test(tests, a_backup_without_progress_loses_its_cut, 0, 2);
    tcase_add_loop_test(tests, the_cut_of_a_backup_whose_node_has_died_is_released, 0, 2);
    tcase_add_loop_test(tests, progress_on_other_queues_keeps_the_cut_on_every_node, 0, 2);
    tcase_add_loop_test(tests, one_backup_too_many_ends_the_oldest_cut, 0, 2);
    return suite_run("backup_cut", tests);
}
