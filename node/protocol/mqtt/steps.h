// SPDX-License-Identifier: Apache-2.0
// What a client waits for, and what it does next. Owner thread: the worker's.
//
// A request that has to wait is a chain of steps. mqtt_wait names the next step, a callback calls
// mqtt_resume, and the step runs in the next turn. No further packet is handled meanwhile.
#pragma once
#include "node/protocol/mqtt/service.h"
#include "node/session/topology.h"

struct mqtt_client;

typedef void mqtt_step_fn(struct mqtt_client *c);

// What the next step waits for.
enum mqtt_wait {
    MQTT_IDLE,      // There is no step, and packets are handled.
    MQTT_READY,     // It runs in the next turn in which the change `needs` is stored.
    MQTT_YIELDING,  // It runs in the next turn, and not in this one.
    MQTT_ANSWER,    // mqtt_resume, which will come even if the client is closed.
    MQTT_BLOCKED,   // mqtt_unblock, which may never come.
};

struct mqtt_steps {
    mqtt_step_fn *next;
    uint64_t needs;    // A change of the session (session_state.h), or 0.
    struct list link;  // In a list of the service, which lets the client run when its wait is over.
    enum mqtt_wait wait;
    enum rc rc;          // As given to mqtt_resume.
    struct timer timer;  // The client runs then, also without a socket.
    uint16_t code;       // The reply code of a broker's operation.
};

void mqtt_steps_init(struct mqtt_client *c);
void mqtt_steps_deinit(struct mqtt_client *c);

static inline enum mqtt_wait mqtt_steps_state(const struct mqtt_steps *steps)
{
    return steps->wait;
}

// For a step that has followed mqtt_wait: the outcome of what it has waited for.
static inline enum rc mqtt_steps_result(const struct mqtt_steps *steps)
{
    return steps->rc;
}

static inline void mqtt_steps_check(const struct mqtt_steps *steps)
{
    assert((steps->next == NULL) == (steps->wait == MQTT_IDLE));
}

// Whether the broker's last operation has failed for lack of a permission.
bool mqtt_steps_were_denied(const struct mqtt_steps *steps);

void mqtt_schedule_at(struct mqtt_client *c, uint64_t at_ns);
// Adds it to a list of the service, and takes it out of any other.
void mqtt_wait_in(struct mqtt_client *c, struct list *list);
const struct mqtt_client *mqtt_first_waiting(const struct list *waiting);  // It must not be empty.
void mqtt_schedule_some(struct list *waiting, uint32_t count_max);
void mqtt_timers_turn(struct mqtt_service *s);

// These five name the next step. There must be none yet.
void mqtt_yield(struct mqtt_client *c, mqtt_step_fn *step);
void mqtt_then(struct mqtt_client *c, mqtt_step_fn *step);
void mqtt_then_if_saved(struct mqtt_client *c, mqtt_step_fn *step, uint64_t change);
void mqtt_wait(struct mqtt_client *c, mqtt_step_fn *step);
void mqtt_block(struct mqtt_client *c, mqtt_step_fn *step);
void mqtt_resume(struct mqtt_client *c, enum rc rc);
void mqtt_unblock(struct mqtt_client *c);  // Harmless if it is not blocked.
// As session_must_wait. If it returns true, the step runs once the back end has answered.
MUST_USE bool mqtt_must_wait(struct mqtt_client *c, mqtt_step_fn *step);
// For a request. The step runs behind the gate, and its result is that of gate_trouble.
void mqtt_gate_then(struct mqtt_client *c, mqtt_step_fn *step);
// The same before a change of the metadata: the step also sees the changes that nobody has answered.
void mqtt_barrier_then(struct mqtt_client *c, mqtt_step_fn *step);
void mqtt_log_failure(const struct mqtt_client *c, const struct broker_result *r);
broker_done_fn mqtt_broker_done;  // These four call mqtt_resume.
meta_done_fn mqtt_meta_done;
topology_done_fn mqtt_topology_done;             // For the call of its request,
void mqtt_round_done(struct mqtt_round *round);  // and for its round.
void mqtt_steps_run(struct mqtt_client *c);
