// SPDX-License-Identifier: Apache-2.0
// Three whole nodes in the simulator, and an operator who waits for each answer.
#pragma once
#include "tests/sim/node/world.h"
#include "tests/unit/suite.h"

static struct world *world;

static inline void *three_steady_nodes(struct world *w)
{
    world_set_nodes_count(w, 3);
    world_set_steady(w, 4096);
    world_sim(w)->is_verbose = getenv("V") != NULL;
    return NULL;
}

static inline void start_nodes(uint64_t seed)
{
    static const struct world_workload workload = {.name = "test", .create = three_steady_nodes};
    world = world_begin(seed, &workload);
}

static inline void end_nodes(void)
{
    char violation[512];
    ck_assert_msg(world_end(world, violation, sizeof(violation)), "%s", violation);
}

static inline void wait_ms(uint64_t ms)
{
    struct sim *s = world_sim(world);
    sim_run_until(s, s->now + ms * SIM_MS);
    ck_assert_msg(!s->is_violated, "%s", s->violation);
}

static inline void keep_answer(void *ctx, const json_t *answer)
{
    *(json_t **)ctx = answer ? json_deep_copy(answer) : json_null();
}

// Returns the number at `field` of the answer, or -1 if the node gave none.
static inline json_int_t ask(uint32_t node, json_t *request, const char *field)
{
    json_t *answer = NULL;
    world_command(world, node, request, keep_answer, &answer);
    while (!answer) {
        wait_ms(10);
    }
    const json_int_t value = json_is_null(answer) ? -1 : json_integer_value(json_object_get(answer, field));
    json_decref(answer);
    return value;
}
