// SPDX-License-Identifier: Apache-2.0
#include "node/queue/queue_engine.h"
#include "node/queue/queue.h"

static const struct {
    const char *name;
    bool is_replicated, has_raft_members, has_epochs;
} engines[] = {
    [QUEUE_ENGINE_SOLO] = {.name = "solo"},
    [QUEUE_ENGINE_RAFT] = {.name = "raft", .is_replicated = true, .has_raft_members = true},
    [QUEUE_ENGINE_FOLLOW] = {.name = "follow", .is_replicated = true, .has_epochs = true},
};
enum { ENGINES = sizeof(engines) / sizeof(engines[0]) };

enum queue_engine queue_engine_of(const struct queue_target *t)
{
    return t->engine != QUEUE_ENGINE_DEFAULT ? t->engine : queue_type_traits(t->type)->default_engine;
}

const char *queue_engine_name(enum queue_engine engine)
{
    assert(engine != QUEUE_ENGINE_DEFAULT && (unsigned)engine < ENGINES);
    return engines[engine].name;
}

bool queue_engine_parse(struct span name, enum queue_engine *out)
{
    for (int i = QUEUE_ENGINE_DEFAULT + 1; i < ENGINES; i++) {
        if (span_equal(name, span_str(engines[i].name))) {
            *out = (enum queue_engine)i;
            return true;
        }
    }
    return false;
}

bool queue_engine_fits(enum queue_type type, enum queue_engine engine)
{
    const struct queue_traits *traits = queue_type_traits(type);
    return engine != QUEUE_ENGINE_DEFAULT &&
           (engine == traits->default_engine || engine == traits->other_engine);
}

bool queue_is_replicated(const struct queue_target *t)
{
    return engines[queue_engine_of(t)].is_replicated;
}

uint32_t queue_only_node(const struct queue_target *t)
{
    if (!queue_is_replicated(t)) {
        return t->members[0].node_id;
    }
    uint32_t voters = 0, node = 0;
    for (uint32_t i = 0; i < t->members_count; i++) {
        if (t->members[i].is_voter) {
            voters++;
            node = t->members[i].node_id;
        }
    }
    return voters == 1 && !queue_type_is_replicated(t->type) ? node : 0;
}

bool queue_has_raft_members(const struct queue_target *t)
{
    return engines[queue_engine_of(t)].has_raft_members;
}

bool queue_has_epochs(const struct queue_target *t)
{
    return engines[queue_engine_of(t)].has_epochs;
}

bool queue_type_is_replicated(enum queue_type type)
{
    return engines[queue_type_traits(type)->default_engine].is_replicated;
}

// A type that is not replicated by default gives the one engine that can replicate it.
bool queue_selector_parse(const char *text, enum queue_engine *out)
{
    *out = QUEUE_ENGINE_DEFAULT;
    for (enum queue_type type = 0; type < queue_type_count(); type++) {
        if (strcmp(text, queue_type_name(type)) == 0) {
            *out =
                queue_type_is_replicated(type) ? queue_type_traits(type)->default_engine : QUEUE_ENGINE_RAFT;
            return true;
        }
    }
    return strcmp(text, "all") == 0;
}

const char *queue_selector_of(enum queue_engine engine)
{
    enum queue_type type = 0;
    while (queue_type_traits(type)->default_engine != engine) {
        type++;
    }
    return queue_type_name(type);
}

bool queue_is_selected(const struct queue_target *t, enum queue_engine selected)
{
    return queue_is_replicated(t) && (selected == QUEUE_ENGINE_DEFAULT || selected == queue_engine_of(t));
}
