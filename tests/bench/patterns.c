// SPDX-License-Identifier: Apache-2.0
// Repeats one thing that applications and frameworks do for every message, and prints how often it did that
// in a second. It speaks AMQP 0-9-1 through librabbitmq, on one connection and with a queue of its own.
//
//     patterns URI PATTERN QUEUE_TYPE SECONDS
//
// The type "classic-interval" is a classic queue with x-queue-sync = interval. "undefined" names no type.
#include "tests/bench/loopback.h"
#include "tests/bench/rabbitmq_c.h"
#include <string.h>
#include <unistd.h>

enum {
    MAIN_CHANNEL = 1,
    SHORT_CHANNEL = 2,
    MESSAGE_BYTES = 1000,
    LARGE_BYTES = 1 << 20,
    REQUEUED_MESSAGES = 100,
    REQUEUED_BYTES = 100,
};

struct client {
    amqp_connection_state_t connection;
    amqp_bytes_t queue;
    const char *queue_type;
    bool has_no_delivery_limit, syncs_at_intervals;
    uint8_t *body;  // LARGE_BYTES.
};

// ---- AMQP ----

static void check(bool is_ok, const char *what)
{
    if (!is_ok) {
        fprintf(stderr, "patterns: %s failed\n", what);
        exit(1);
    }
}

static void check_reply(amqp_rpc_reply_t reply, const char *what)
{
    check(reply.reply_type == AMQP_RESPONSE_NORMAL, what);
}

static void open_channel(struct client *c, amqp_channel_t channel)
{
    check(amqp_channel_open(c->connection, channel) != NULL, "channel.open");
}

static void log_in(struct client *c, const char *uri)
{
    char *parts = strdup(uri);
    struct amqp_connection_info to;
    amqp_default_connection_info(&to);
    check(amqp_parse_url(parts, &to) == AMQP_STATUS_OK && !to.ssl, "reading the amqp:// URI");
    c->connection = amqp_new_connection();
    check(amqp_socket_open(amqp_tcp_socket_new(c->connection), to.host, to.port) == AMQP_STATUS_OK,
          "connecting");
    check_reply(amqp_login(c->connection, to.vhost, 0, AMQP_DEFAULT_FRAME_SIZE, 0, AMQP_SASL_METHOD_PLAIN,
                           to.user, to.password),
                "the login");
    free(parts);
    open_channel(c, MAIN_CHANNEL);
}

static void log_out(struct client *c)
{
    check_reply(amqp_connection_close(c->connection, AMQP_REPLY_SUCCESS), "connection.close");
    amqp_destroy_connection(c->connection);
}

static void declare(struct client *c)
{
    amqp_table_entry_t arguments[] = {
        {amqp_cstring_bytes("x-queue-type"),
         {.kind = AMQP_FIELD_KIND_UTF8, .value.bytes = amqp_cstring_bytes(c->queue_type)}},
        {amqp_cstring_bytes("x-delivery-limit"), {.kind = AMQP_FIELD_KIND_I32, .value.i32 = -1}},
    };
    if (c->syncs_at_intervals) {
        arguments[1] = (amqp_table_entry_t){
            amqp_cstring_bytes("x-queue-sync"),
            {.kind = AMQP_FIELD_KIND_UTF8, .value.bytes = amqp_cstring_bytes("interval")}};
    }
    const amqp_table_t table = {.num_entries = c->has_no_delivery_limit || c->syncs_at_intervals ? 2 : 1,
                                .entries = arguments};
    check(amqp_queue_declare(c->connection, MAIN_CHANNEL, c->queue, false, true, false, false, table) != NULL,
          "queue.declare");
}

static void publish(struct client *c, amqp_channel_t channel, size_t bytes)
{
    const amqp_basic_properties_t properties = {._flags = AMQP_BASIC_DELIVERY_MODE_FLAG,
                                                .delivery_mode = AMQP_DELIVERY_PERSISTENT};
    const amqp_bytes_t body = {.len = bytes, .bytes = c->body};
    check(amqp_basic_publish(c->connection, channel, amqp_empty_bytes, c->queue, false, false, &properties,
                             body) == AMQP_STATUS_OK,
          "basic.publish");
}

static void consume(struct client *c)
{
    check(amqp_basic_consume(c->connection, MAIN_CHANNEL, c->queue, amqp_cstring_bytes("patterns"), false,
                             false, false, amqp_empty_table) != NULL,
          "basic.consume");
}

// Returns the delivery tag of the next message, which must have `bytes`.
static uint64_t receive(struct client *c, size_t bytes)
{
    amqp_envelope_t envelope;
    check_reply(amqp_consume_message(c->connection, &envelope, &(struct timeval){.tv_sec = 60}, 0),
                "a delivery");
    check(envelope.message.body.len == bytes, "the check of a body's size");
    const uint64_t tag = envelope.delivery_tag;
    amqp_destroy_envelope(&envelope);
    return tag;
}

// ---- the patterns ----

static void declare_and_publish(struct client *c)
{
    declare(c);
    publish(c, MAIN_CHANNEL, MESSAGE_BYTES);
}

static void publish_on_a_new_channel(struct client *c)
{
    open_channel(c, SHORT_CHANNEL);
    publish(c, SHORT_CHANNEL, MESSAGE_BYTES);
    check_reply(amqp_channel_close(c->connection, SHORT_CHANNEL, AMQP_REPLY_SUCCESS), "channel.close");
}

static void pass_a_large_message(struct client *c)
{
    publish(c, MAIN_CHANNEL, LARGE_BYTES);
    check(amqp_basic_ack(c->connection, MAIN_CHANNEL, receive(c, LARGE_BYTES), false) == AMQP_STATUS_OK,
          "basic.ack");
}

static void get_nothing(struct client *c)
{
    const amqp_rpc_reply_t reply = amqp_basic_get(c->connection, MAIN_CHANNEL, c->queue, false);
    check_reply(reply, "basic.get");
    check(reply.reply.id == AMQP_BASIC_GET_EMPTY_METHOD, "finding the queue empty");
}

static void consume_and_cancel(struct client *c)
{
    consume(c);
    check(amqp_basic_cancel(c->connection, MAIN_CHANNEL, amqp_cstring_bytes("patterns")) != NULL,
          "basic.cancel");
}

static void fill_and_consume(struct client *c)
{
    for (int i = 0; i < REQUEUED_MESSAGES; i++) {
        publish(c, MAIN_CHANNEL, REQUEUED_BYTES);
    }
    consume(c);
}

static void requeue(struct client *c)
{
    check(amqp_basic_nack(c->connection, MAIN_CHANNEL, receive(c, REQUEUED_BYTES), false, true) ==
              AMQP_STATUS_OK,
          "basic.nack");
}

static const struct pattern {
    const char *name;
    void (*prepare)(struct client *c);  // May be NULL.
    void (*step)(struct client *c);
} PATTERNS[] = {
    {"declare-publish", NULL, declare_and_publish}, {"channel-publish", NULL, publish_on_a_new_channel},
    {"megabyte", consume, pass_a_large_message},    {"get-empty", NULL, get_nothing},
    {"consume-cancel", NULL, consume_and_cancel},   {"requeue", fill_and_consume, requeue},
};

// ---- the run ----

static const struct pattern *find_pattern(const char *name)
{
    for (size_t i = 0; i < sizeof(PATTERNS) / sizeof(PATTERNS[0]); i++) {
        if (strcmp(PATTERNS[i].name, name) == 0) {
            return &PATTERNS[i];
        }
    }
    return NULL;
}

static double steps_per_second(struct client *c, const struct pattern *pattern, double seconds)
{
    const uint64_t began = now_ns();
    uint64_t steps = 0;
    double elapsed = 0;
    do {
        pattern->step(c);
        amqp_maybe_release_buffers(c->connection);
        steps++;
        elapsed = (double)(now_ns() - began) / 1e9;
    } while (elapsed < seconds);
    return (double)steps / elapsed;
}

int main(int argc, char **argv)
{
    const struct pattern *pattern = argc == 5 ? find_pattern(argv[2]) : NULL;
    if (!pattern) {
        fputs("Usage: patterns URI PATTERN QUEUE_TYPE SECONDS\nPatterns:", stderr);
        for (size_t i = 0; i < sizeof(PATTERNS) / sizeof(PATTERNS[0]); i++) {
            fprintf(stderr, " %s", PATTERNS[i].name);
        }
        fputc('\n', stderr);
        return 64;
    }
    static uint8_t body[LARGE_BYTES];
    char name[64];
    memset(body, 'p', sizeof(body));
    snprintf(name, sizeof(name), "patterns-%d-%llu", (int)getpid(), (unsigned long long)now_ns());
    const bool syncs_at_intervals = strcmp(argv[3], "classic-interval") == 0;
    struct client c = {.queue = amqp_cstring_bytes(name),
                       .queue_type = syncs_at_intervals ? "classic" : argv[3],
                       .syncs_at_intervals = syncs_at_intervals,
                       .has_no_delivery_limit = pattern->step == requeue && strcmp(argv[3], "quorum") == 0,
                       .body = body};
    log_in(&c, argv[1]);
    declare(&c);
    if (pattern->prepare) {
        pattern->prepare(&c);
    }
    const double rate = steps_per_second(&c, pattern, strtod(argv[4], NULL));
    check(amqp_queue_delete(c.connection, MAIN_CHANNEL, c.queue, false, false) != NULL, "queue.delete");
    log_out(&c);
    printf("%.1f\n", rate);
    return 0;
}
