// SPDX-License-Identifier: Apache-2.0
// Which management requests count as a use of a queue with x-expires. All times are simulated.
// links: world
#include "tests/unit/node/publisher_fixture.h"

enum { EXPIRES_MS = 2000, STEP_MS = 500 };

// ---- fixture ----

static void set_up(void)
{
    fixture_begin(3, NULL);
}

// ---- helpers ----

static json_t *queue_named(const char *name)
{
    return json_pack("{s:s, s:s, s:b, s:{s:s, s:i}}", "name", name, "vhost", "/", "durable", true,
                     "arguments", "x-queue-type", "classic", "x-expires", EXPIRES_MS);
}

// Takes the body.
static void send_body(uint32_t node, const char *verb, json_t *body)
{
    json_t *request = world_request(verb, NULL);
    char *text = json_dumps(body, 0);
    json_object_set_new(request, "body", json_string(text));
    free(text);
    json_decref(body);
    json_decref(ask(node, request));
}

static bool exists(const char *name)
{
    return world_queue_leader(fixture.world, "/", name) != 0;
}

// ---- tests ----

// The requests go to the queues' node in one case, and to another in the other.
START_TEST(a_put_renews_x_expires_and_an_import_does_not)
{
    send_body(1, "put_queue", queue_named("put"));
    send_body(1, "put_queue", queue_named("imported"));
    const uint64_t began = now_ms();
    // A request for a queue that has expired would make it anew, so each follows a check.
    for (wait_ms(STEP_MS); exists("imported"); wait_ms(STEP_MS)) {
        ck_assert_uint_lt(now_ms() - began, 2 * EXPIRES_MS);
        send_body(_i, "put_queue", queue_named("put"));
        send_body(_i, "import_definitions", json_pack("{s:[o]}", "queues", queue_named("imported")));
    }
    ck_assert_uint_ge(now_ms() - began, EXPIRES_MS);
    for (; now_ms() - began < 3 * EXPIRES_MS; wait_ms(STEP_MS)) {
        ck_assert(exists("put"));
        send_body(_i, "put_queue", queue_named("put"));
    }
    wait_ms(2 * EXPIRES_MS);
    ck_assert(!exists("put"));
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("queue_renewal");
    tcase_add_checked_fixture(tests, set_up, fixture_end);
    tcase_set_timeout(tests, 30);
    tcase_add_loop_test(tests, a_put_renews_x_expires_and_an_import_does_not, 1, 3);
    return suite_run("queue_renewal", tests);
}
