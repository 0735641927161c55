// SPDX-License-Identifier: Apache-2.0
// A blocking AMQP 0-9-1 channel to one queue of the other broker. sink.h publishes on it.
//
// The first failure is kept in `failure`, and every later call then does nothing. The broker requeues what
// was not acknowledged when the connection ends.
#pragma once
#include "node/mgmt/messages/load_record.h"
#include "node/tools/migrate/amqp09_wire.h"

enum {
    SOURCE_PREFETCH = 1000,  // Also the most messages that an interruption can duplicate.
    SOURCE_QUIET_MS = 500,   // After this long without a message, the source is asked whether it has any.
    SOURCE_LAST_CHUNK = -1,
};

struct source {
    const struct address *address;
    const char *queue;
    struct amqp09_wire *wire;
    uint16_t channel;
    char failure[600];
    bool is_unreachable;         // The failure concerns the broker, and not only this queue or vhost.
    bool is_broken;              // The connection is of no further use.
    bool is_unproven;            // The listener may be another broker's (listener_proof.h).
    uint32_t consumers_started;  // The number in the latest consumer's tag.
    bool is_consuming;           // That consumer has been started, and source_next has not given its end.
    bool is_cancelling;
    struct buf route, properties, body;
};

// The spans are valid until the next call.
struct source_message {
    struct load_record record;
    uint64_t tag;
    bool is_redelivered;
};

// How often a quorum queue has counted a failed delivery of it.
int64_t source_message_failures(const struct source_message *message);

enum source_event {
    SOURCE_MESSAGE,
    SOURCE_IDLE,
    SOURCE_END,  // The consumer is cancelled, or basic.get found the queue empty.
    SOURCE_FAILED,
};

void source_open(struct source *s, const struct address *a, const char *vhost, const char *queue);
// The same beside another source that is open. It can count and visit the queue, but receives nothing.
void source_open_aside(struct source *s, const struct address *a, const char *vhost, const char *queue);
// Opens a connection without a channel. Until source_release, each source_open of `a` only opens a channel on
// it, and must be closed before the next. Returns an error answer or NULL.
json_t *source_hold(struct address *a, const char *vhost);
void source_release(struct address *a);  // Also closes those in other protocols. There need be none.
// Waits until the broker has seen every acknowledgement. `failure` stays readable.
void source_close(struct source *s);
void source_fail(struct source *s, const char *format, ...) __attribute__((format(printf, 2, 3)));
// Sends a request and waits for its answer. Returns false for a failure. Unlike the other calls, it is made
// after an earlier failure too, as long as the channel is open.
bool source_call(struct source *s, struct amqp_method request);
void source_publish(struct source *s, struct amqp_basic_publish method, struct span properties,
                    struct span body);
// Publishes a message without properties, and waits until the broker would have refused it.
void source_try_publish(struct source *s, struct amqp_basic_publish method, struct span body);
void source_fail_by_method(struct source *s, const struct amqp_method *method);  // It was not expected.
bool source_lacks_queue(const struct source *s);  // The failure says that there is no such queue.

struct source_counts {
    uint32_t ready, consumers;
};
struct source_counts source_count(struct source *s);
// Waits for requeued messages. Returns false if the queue has stopped growing before it had `ready` of them.
bool source_await_ready(struct source *s, uint32_t ready);

void source_consume(struct source *s, uint16_t prefetch);
void source_consume_stream(struct source *s, int64_t offset, uint16_t prefetch);  // Or SOURCE_LAST_CHUNK.
// Waits for that consumer's first message, and returns whether it has come. It is due if the stream has a
// `count`.
bool source_await_stream(struct source *s, uint32_t count, struct source_message *out);
// The answers to these two come from source_next.
void source_cancel(struct source *s);
void source_get(struct source *s);
enum source_event source_next(struct source *s, uint32_t wait_ms, struct source_message *out);
// Waits for a method that the broker owes, such as a confirm. Returns false for a failure.
bool source_await_method(struct source *s, struct amqp_method *out);
// Only RabbitMQ 3 has such a consumer in this protocol. It gets no message.
void source_consume_without_credit(struct source *s);
// Cancels the consumer and waits for the answer. What it was sent stays unacknowledged.
void source_leave(struct source *s);

void source_ack(struct source *s, uint64_t tag, bool is_multiple);
// Cancels the consumer, if there is one, and passes over the deliveries that are on their way.
void source_stop_consuming(struct source *s);
// Requeues what is not acknowledged up to `tag`, or all of it if that is 0. RabbitMQ 4.3 does not count that
// as a failed delivery. It stops the consumer first, which would get the messages again.
void source_requeue(struct source *s, uint64_t tag);
