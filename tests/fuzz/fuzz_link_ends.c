// SPDX-License-Identifier: Apache-2.0
// links: all
// Any bytes as what a server sends to a remote end, in AMQP 0-9-1 or AMQP 1.0. The first byte chooses the
// protocol, how the bytes are cut, and whether a valid handshake precedes them. The end consumes and
// publishes what it gets. Every publish has at most one outcome, and all memory that was charged is given
// back.
#include "node/base/transport.h"
#include "node/connection/connection.h"
#include "node/link/end/driver.h"
#include "node/link/headers.h"
#include "proto/amqp09/content.h"
#include "proto/amqp09/frame.h"
#include "proto/amqp09/method.h"
#include "proto/amqp09/table.h"
#include "proto/amqp10/frame.h"
#include "proto/amqp10/sections.h"
#include "tests/fuzz/fuzz_main.h"

enum { IS_AMQP10 = 1, HAS_HANDSHAKE = 2, IS_CUT_SMALL = 4, PAUSES = 8, PUBLISHES_MAX = 4096 };

static struct run {
    uint8_t mode;
    struct buf script;  // What the server sends. Each read gives at most one of its parts.
    size_t at, part_ends[8], part;
    uint64_t now_ns, delivered;
    bool has_failed;
    bool has_outcome[PUBLISHES_MAX + 1];
    struct link_edit edit;
} run;

// ---- the world ----

static uint64_t mono_ns(void *ctx)
{
    return run.now_ns;
}

static int64_t wall_ms(void *ctx)
{
    return 0;
}

static void no_random(void *to, uint64_t bytes)
{
    memset(to, 1, bytes);
}

static struct budget budget;
static struct connection_set connections;

const struct session_service_config *__wrap_session_service_config(const struct session_service *s);
const struct session_service_config *__wrap_session_service_config(const struct session_service *s)
{
    static const struct clock clock = {.mono_ns = mono_ns, .wall_ms = wall_ms};
    static const struct session_service_config config = {
        .budget = &budget, .clock = &clock, .random = no_random};
    return &config;
}

static enum rc script_read(struct transport *t, void *to, size_t len, size_t *got)
{
    run.part += run.part_ends[run.part] == run.at && run.at < run.script.len;
    const size_t left = (run.part_ends[run.part] ? run.part_ends[run.part] : run.script.len) - run.at;
    len = run.mode & IS_CUT_SMALL ? 7 : len;
    *got = left < len ? left : len;
    if (*got == 0) {
        return RC_NOT_CONNECTED;
    }
    memcpy(to, run.script.ptr + run.at, *got);
    run.at += *got;
    return RC_OK;
}

static enum rc script_write(struct transport *t, const struct iovec *iov, int count, size_t *taken)
{
    *taken = iov[0].iov_len;
    return RC_OK;
}

static void connect_script(void *ctx, struct transport *out)
{
    static const struct transport_ops ops = {.read = script_read, .writev = script_write};
    *out = (struct transport){.ops = &ops, .fd = -1};
}

// ---- what a server says ----

static void end_part(void)
{
    run.part_ends[run.part++] = run.script.len;
}

static void put_handshake_09(struct buf *b)
{
    amqp_send_connection_start(b, 0, &(struct amqp_connection_start){.mechanisms = span_str("PLAIN")});
    amqp_send_connection_tune(b, 0, &(struct amqp_connection_tune){.frame_max = 4096, .heartbeat = 5});
    amqp_send_connection_open_ok(b, 0, &(struct amqp_connection_open_ok){0});
    amqp_send_channel_open_ok(b, 1, &(struct amqp_channel_open_ok){0});
    end_part();
    amqp_send_basic_consume_ok(b, 1, &(struct amqp_basic_consume_ok){span_str("tag")});
    end_part();
}

static void put_numbers(struct buf *b, enum amqp10_code code, const char *types, const uint32_t *numbers)
{
    struct amqp10_writer w = amqp10_frame_begin(b, 0, code);
    for (size_t i = 0; types[i]; i++) {
        const enum amqp10_type type = types[i] == 'u'   ? AMQP10_UINT
                                      : types[i] == 'b' ? AMQP10_BOOL
                                      : types[i] == 'o' ? AMQP10_UBYTE
                                                        : AMQP10_NULL;
        if (types[i] == 's') {
            amqp10_put(amqp10_field(&w), amqp10_bytes(AMQP10_STRING, span_str("name")));
        } else if (types[i] == 'c') {
            struct amqp10_writer inner = amqp10_composite_begin(amqp10_field(&w), numbers[i]);
            amqp10_composite_end(&inner);
        } else {
            amqp10_add_number(&w, type, numbers[i]);
        }
    }
    static const uint8_t MESSAGE[] = {0, 0x53, AMQP10_PROPERTIES, 0xc0, 4, 1,  0xa1, 1, 'i',
                                      0, 0x53, AMQP10_DATA,       0xa0, 1, 'm'};
    amqp10_frame_end(&w, span_of(MESSAGE, code == AMQP10_TRANSFER ? sizeof(MESSAGE) : 0));
}

static void put_handshake_10(struct buf *b)
{
    buf_bytes(b, AMQP10_SASL_HEADER, AMQP10_HEADER_BYTES);
    struct amqp10_writer w = amqp10_frame_begin(b, 0, AMQP10_SASL_MECHANISMS);
    amqp10_add_symbols(&w, (const char *const[]){"PLAIN", NULL});
    amqp10_frame_end(&w, span_of(NULL, 0));
    put_numbers(b, AMQP10_SASL_OUTCOME, "o", (uint32_t[]){0});
    buf_bytes(b, AMQP10_PROTOCOL_HEADER, AMQP10_HEADER_BYTES);
    put_numbers(b, AMQP10_OPEN, "s-u", (uint32_t[]){0, 0, 512});
    put_numbers(b, AMQP10_BEGIN, "-uuu", (uint32_t[]){0, 0, 3, 100});
    end_part();
    put_numbers(b, AMQP10_ATTACH, "sub--cc", (uint32_t[]){0, 0, 1, 0, 0, AMQP10_SOURCE, AMQP10_TARGET});
    end_part();
    put_numbers(b, AMQP10_ATTACH, "sub--cc", (uint32_t[]){0, 1, 0, 0, 0, AMQP10_SOURCE, AMQP10_TARGET});
    end_part();
}

#ifndef FUZZ_ENGINE
static void fuzz_valid(struct buf *to, struct rng *rng)
{
    const uint8_t mode = (uint8_t)(rng_next(rng) | HAS_HANDSHAKE);
    buf_u8(to, mode);
    for (uint32_t n = 1; n < 8; n++) {
        const uint32_t earlier = (uint32_t)rng_below(rng, n), choice = (uint32_t)rng_below(rng, 4);
        if (mode & IS_AMQP10) {
            put_numbers(to, AMQP10_TRANSFER, "uu", (uint32_t[]){1, n});
            put_numbers(to, AMQP10_FLOW, "uuuuuuu-bb",
                        (uint32_t[]){n - 1, choice, 0, 9, 0, earlier, 2, 0, choice & 1, 1});
            put_numbers(to, AMQP10_DISPOSITION, "buubc",
                        (uint32_t[]){1, earlier, n - 1, 1, AMQP10_ACCEPTED + choice});
            continue;
        }
        amqp_send_basic_deliver(
            to, 1, &(struct amqp_basic_deliver){.delivery_tag = n, .routing_key = span_str("k")});
        content_frames_put(to, 1, 24, span_of("\0\0", 2),
                           span_str(choice & 1 ? "body" : "a body in two frames"));
        if (choice == 1) {
            amqp_send_basic_return(to, 1, &(struct amqp_basic_return){.routing_key = span_str("k")});
            content_frames_put(to, 1, 0, span_of("\0\0", 2), span_str("body"));
        }
        amqp_send_basic_ack(to, 1, &(struct amqp_basic_ack){earlier + 1, choice & 2});
    }
}
#endif

// ---- the owner ----

static void on_opened(void *ctx, struct link_end *end)
{
    if (run.mode & IS_AMQP10) {
        struct buf sections = {0};
        const size_t at = table_begin_table(&sections, "properties");
        table_put_text(&sections, "subject", "s");
        table_end(&sections, at);
        link_end_request(
            end, &(struct link_request){.action = LINK_ATTACH_TARGET, .arguments = buf_span(&sections)}, NULL,
            NULL);
        buf_deinit(&sections);
    }
    link_end_request(end, &(struct link_request){.action = LINK_CONSUME, .prefetch = 4}, NULL, NULL);
}

static void on_failed(void *ctx, struct link_end *end, const struct link_error *why)
{
    assert(!run.has_failed && why->text[0] != '\0' && !strstr(why->text, "secret"));
    run.has_failed = true;
}

static void on_deliver(void *ctx, struct link_end *end, const struct link_delivery *d)
{
    assert(!run.has_failed && !end->is_paused && d->tag == ++run.delivered);
    struct link_message m = d->message;
    link_edit_begin(&run.edit, m.header);
    link_edit_prepend(&run.edit, "x-shovelled", span_of(NULL, 0));
    m.header = link_edit_end(&run.edit);
    if (d->tag <= PUBLISHES_MAX) {
        assert(link_end_publish(end, &m, true) == d->tag);
    }
    link_end_pause(end, run.mode & PAUSES);
}

static void on_confirmed(void *ctx, struct link_end *end, uint64_t first, uint64_t last,
                         enum link_outcome outcome)
{
    assert(!run.has_failed && first >= 1 && first <= last && last <= run.delivered);
    for (uint64_t number = first; number <= last; number++) {
        assert(!run.has_outcome[number]);
        run.has_outcome[number] = true;
    }
    link_end_settle(end, first, last, outcome == LINK_CONFIRMED ? LINK_ACK : LINK_REQUEUE);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const struct link_end_callbacks callbacks = {on_opened, on_failed, on_deliver, on_confirmed, NULL};
    static struct link_ends *ends;
    if (!ends) {
        budget_init(&budget);
        connection_set_init(&connections, &budget, __wrap_session_service_config(NULL)->clock);
        ends = link_ends_create(&(struct link_ends_config){
            .connections = &connections, .message_bytes_max = 1 << 20, .connect = connect_script});
    }
    if (size == 0) {
        return 0;
    }
    run = (struct run){.mode = data[0], .now_ns = run.now_ns};
    if (run.mode & HAS_HANDSHAKE) {
        (run.mode & IS_AMQP10 ? put_handshake_10 : put_handshake_09)(&run.script);
    }
    run.part = 0;
    buf_bytes(&run.script, data + 1, size - 1);
    const struct span uri = span_str("amqp://user:secret@host");
    struct link_end *end = link_end_open(
        ends, &(struct link_end_config){.protocol = run.mode & IS_AMQP10 ? LINK_AMQP10 : LINK_AMQP09,
                                        .uris = &uri,
                                        .uris_count = 1,
                                        .confirms = true,
                                        .callbacks = &callbacks});
    for (size_t turn = 0; !run.has_failed; turn++) {
        assert(turn < 2 * run.script.len + 100);
        run.now_ns += NS_PER_MS;
        connection_set_turn(&connections);
        link_ends_turn(ends);
        link_end_pause(end, false);
    }
    link_end_close(end);
    for (size_t ms = 0; link_ends_next(ends) != UINT64_MAX; ms++) {
        assert(ms <= END_CLOSE_MS + 2);
        run.now_ns += NS_PER_MS;
        connection_set_turn(&connections);
        link_ends_turn(ends);
    }
    for (enum budget_kind kind = 0; kind < BUDGET_KINDS; kind++) {
        assert(budget.accounts[kind].used == 0);
    }
    buf_deinit(&run.script);
    link_edit_deinit(&run.edit);
    return 0;
}
