// SPDX-License-Identifier: Apache-2.0
// A remote AMQP 1.0 end: SASL, the connection, the session and attaching links (amqp10.h).
#include "node/link/end/amqp10.h"
#include "node/base/minmax.h"
#include "node/base/moves.h"
#include "node/base/reply_code.h"
#include "node/base/version.h"
#include "proto/amqp09/table.h"
#include "proto/amqp10/sections.h"
#include <stdio.h>
#include <stdlib.h>

#define OFFSET_FILTER "rabbitmq:stream-offset-spec"
enum { IDLE_TIMEOUT_MS = 20000, HEARTBEAT_MIN_MS = 100, OPEN_PEER_PROPERTIES = 9, DETACH_CAUSE = 2 };

static struct amqp10_end *end_of(struct end_socket *s)
{
    return container_of(s, struct amqp10_end, socket);
}

void amqp10_end_move(struct amqp10_end *a, enum amqp10_step next)
{
    assert(next == a->step + 1 || (a->step == AWAIT_SASL_HEADER && next == AWAIT_HEADER));
    assert(next != HAS_SENT_CLOSE || a->held.len == 0);
    a->step = next;
}

static void move_receiver(struct amqp10_end *a, enum amqp10_receiver_state next)
{
    static const uint32_t MOVES[] = {[RECEIVER_IDLE] =
                                         MOVE_TO(RECEIVER_RECEIVING) | MOVE_TO(RECEIVER_DETACHING),
                                     [RECEIVER_RECEIVING] = MOVE_TO(RECEIVER_IDLE),
                                     [RECEIVER_DETACHING] = MOVE_TO(RECEIVER_IDLE)};
    assert(move_is_allowed(MOVES, a->receiver_state, next));
    assert(next == RECEIVER_IDLE || a->receiver.is_attached);
    a->receiver_state = next;
}

static void add_text(struct amqp10_writer *w, struct span text)
{
    amqp10_put(amqp10_field(w), amqp10_bytes(AMQP10_STRING, text));
}

// Reads a described list that proto/amqp10 has no layout for. Returns its code, or 0 if it is malformed.
static uint64_t read_list(struct span encoded, struct amqp10_value *fields, uint32_t count)
{
    struct reader r = reader_of(encoded);
    struct amqp10_value descriptor, list = {0};
    const bool is_valid = amqp10_read_descriptor(&r, &descriptor) && amqp10_read(&r, &list);
    list = is_valid ? list : (struct amqp10_value){0};
    amqp10_fields_read(&list, fields, count);
    return !is_valid ? 0 : descriptor.type == AMQP10_ULONG ? descriptor.number : AMQP10_UNKNOWN;
}

// ---- opening ----

static enum link_mechanism mechanism_of(const struct link_uri *uri)
{
    return uri->mechanisms_count > 0 ? uri->mechanisms[0] : uri->user ? LINK_PLAIN : LINK_ANONYMOUS;
}

static void send_open(struct amqp10_end *a)
{
    const struct link_uri *uri = &a->end->uri;
    const uint64_t idle_ms = uri->idle_timeout_ms >= 0 ? (uint64_t)uri->idle_timeout_ms
                             : uri->heartbeat_s > 0    ? (uint64_t)uri->heartbeat_s * 2000
                                                       : IDLE_TIMEOUT_MS;
    struct buf *out = &a->socket.conn.out;
    buf_bytes(out, AMQP10_PROTOCOL_HEADER, AMQP10_HEADER_BYTES);
    struct amqp10_writer w = amqp10_frame_begin(out, 0, AMQP10_OPEN);
    add_text(&w, a->end->config.name);
    add_text(&w, span_str(uri->hostname ? uri->hostname : uri->host));
    amqp10_add_number(&w, AMQP10_UINT,
                      uri->frame_max > 0 && uri->frame_max < SOCKET_FRAME_MAX ? uri->frame_max
                                                                              : SOCKET_FRAME_MAX);
    amqp10_add_number(&w, AMQP10_USHORT, 0);
    amqp10_add_number(&w, idle_ms > 1 ? AMQP10_UINT : AMQP10_NULL,
                      idle_ms / 2);  // Half, as section 2.4.5 advises.
    amqp10_add_nulls(&w, 4);
    const size_t at = amqp10_begin(amqp10_field(&w));
    amqp10_put_symbol(out, "product");
    amqp10_put(out, amqp10_bytes(AMQP10_STRING, span_str("Warren")));
    amqp10_put_symbol(out, "version");
    amqp10_put(out, amqp10_bytes(AMQP10_STRING, span_str(WARREN_VERSION)));
    amqp10_end(out, at, AMQP10_MAP, 4);
    amqp10_frame_end(&w, span_of(NULL, 0));

    w = amqp10_frame_begin(out, 0, AMQP10_BEGIN);
    amqp10_add_nulls(&w, 1);
    amqp10_add_number(&w, AMQP10_UINT, 0);
    amqp10_add_number(&w, AMQP10_UINT, INT32_MAX);
    amqp10_add_number(&w, AMQP10_UINT, INT32_MAX);
    amqp10_frame_end(&w, span_of(NULL, 0));
    a->idle_ms = idle_ms > 1 ? (uint32_t)idle_ms : 0;
    amqp10_end_move(a, AWAIT_HEADER);
}

static void send_login(struct amqp10_end *a, const struct amqp10_value *offered)
{
    const struct link_uri *uri = &a->end->uri;
    const enum link_mechanism mechanism = mechanism_of(uri);
    const char *name = mechanism == LINK_ANONYMOUS  ? "ANONYMOUS"
                       : mechanism == LINK_EXTERNAL ? "EXTERNAL"
                                                    : "PLAIN";
    bool is_offered = offered->type == AMQP10_SYMBOL && span_equal(offered->bytes, span_str(name));
    struct amqp10_items items = amqp10_items_of(offered);
    struct amqp10_value item;
    for (int i = 0; i < UINT8_MAX && amqp10_next(&items, &item); i++) {
        is_offered |= span_equal(item.bytes, span_str(name));
    }
    if (!is_offered) {
        end_fail(a->end, REPLY_ACCESS_REFUSED, "the other side does not offer the login mechanism %s", name);
        return;
    }
    struct buf response = {0};
    if (name[0] == 'P') {
        buf_printf(&response, "%c%s%c%s", 0, uri->user ? uri->user : "guest", 0,
                   uri->password ? uri->password : "guest");
    }
    struct amqp10_writer w = amqp10_frame_begin(&a->socket.conn.out, 0, AMQP10_SASL_INIT);
    amqp10_put_symbol(amqp10_field(&w), name);
    amqp10_put(amqp10_field(&w), amqp10_bytes(AMQP10_BINARY, buf_span(&response)));
    amqp10_frame_end(&w, span_of(NULL, 0));
    buf_deinit(&response);
    amqp10_end_move(a, AWAIT_OUTCOME);
}

static void on_sasl(struct amqp10_end *a, struct span frame)
{
    const size_t body_at = (size_t)frame.ptr[4] * 4;  // amqp10_frame_read has checked it.
    struct amqp10_value field;
    const uint64_t code = read_list(span_of(frame.ptr + body_at, frame.len - body_at), &field, 1);
    if (a->step == AWAIT_MECHANISMS && (code == AMQP10_SASL_MECHANISMS || code == AMQP10_UNKNOWN)) {
        send_login(a, &field);
    } else if (a->step == AWAIT_OUTCOME && field.type == AMQP10_UBYTE && field.number == 0) {
        send_open(a);
    } else {
        end_fail(a->end, REPLY_ACCESS_REFUSED, "the login was refused");
    }
}

static void on_open(struct amqp10_end *a, const struct amqp10_composite *open)
{
    const uint32_t frame_max =
        amqp10_has(open, OPEN_FRAME_MAX) ? amqp10_uint(open, OPEN_FRAME_MAX) : UINT32_MAX;
    const uint32_t peer_idle_ms = amqp10_uint(open, OPEN_IDLE_MS);
    if (frame_max < AMQP10_FRAME_MAX_MIN) {
        end_fail(a->end, 0, "the other side allows only frames of %u bytes", frame_max);
    }
    a->frame_max = frame_max < SOCKET_FRAME_MAX ? frame_max : SOCKET_FRAME_MAX;
    connection_set_heartbeats(
        &a->socket.conn, peer_idle_ms == 0 ? 0 : max_u32(peer_idle_ms / 2, HEARTBEAT_MIN_MS), a->idle_ms);
    const struct amqp10_value name = amqp10_find(&open->fields[OPEN_PEER_PROPERTIES], "cluster_name");
    end_describe_peer(a->end, name.type == AMQP10_STRING ? name.bytes : span_str(""), span_str(""));
    amqp10_end_move(a, AWAIT_BEGIN);
}

// ---- attaching ----

static void put_offset_filter(struct buf *to, const struct table_value *offset)
{
    int64_t number;
    const size_t at = amqp10_begin(to);
    amqp10_put_symbol(to, OFFSET_FILTER);
    buf_u8(to, 0);  // A described value.
    amqp10_put_symbol(to, OFFSET_FILTER);
    if (offset->type == TABLE_TIMESTAMP) {
        amqp10_put(to, amqp10_number(AMQP10_TIMESTAMP, offset->u * MS_PER_S));
    } else if (table_value_integer(offset, &number)) {
        amqp10_put(to, amqp10_number(AMQP10_ULONG, (uint64_t)number));
    } else {
        amqp10_put(to,
                   amqp10_bytes(AMQP10_STRING, offset->type == TABLE_STRING ? offset->bytes : span_str("")));
    }
    amqp10_end(to, at, AMQP10_MAP, 2);
}

static void add_terminus(struct amqp10_writer *w, enum amqp10_code code, const struct link_request *r)
{
    struct amqp10_writer t = amqp10_composite_begin(amqp10_field(w), code);
    struct table_value offset;
    if (r) {
        add_text(&t, r->name);
    }
    if (r && code == AMQP10_SOURCE && table_find(r->arguments, "x-stream-offset", &offset)) {
        amqp10_add_nulls(&t, SOURCE_FILTER - 1);
        put_offset_filter(amqp10_field(&t), &offset);
    }
    amqp10_composite_end(&t);
}

static void add_receiver_properties(struct amqp10_writer *w, const struct link_request *r)
{
    struct table_value v;
    int64_t priority;
    const bool has_priority =
        table_find(r->arguments, "x-priority", &v) && table_value_integer(&v, &priority);
    amqp10_add_nulls(w, ATTACH_PROPERTIES - ATTACH_MESSAGE_MAX);
    const size_t at = amqp10_begin(amqp10_field(w));
    amqp10_put_symbol(w->to, STREAM_ID_KEY);
    amqp10_put_flag(w->to, true);
    if (has_priority) {
        amqp10_put_symbol(w->to, "rabbitmq:priority");
        amqp10_put(w->to, amqp10_number(AMQP10_INT, (uint64_t)(int64_t)(int32_t)priority));
    }
    amqp10_end(w->to, at, AMQP10_MAP, has_priority ? 4 : 2);
}

static void send_attach(struct amqp10_end *a, const struct link_request *r, uint32_t handle)
{
    const bool is_receiver = r->action != LINK_ATTACH_TARGET;
    const bool is_settled = is_receiver ? r->is_no_ack : !a->end->config.confirms;
    char name[48];
    snprintf(name, sizeof(name), "%s-%016llx", is_receiver ? "receiver" : "sender",
             (unsigned long long)rng_next(&a->end->ends->rng));
    struct amqp10_writer w = amqp10_frame_begin(&a->socket.conn.out, 0, AMQP10_ATTACH);
    add_text(&w, r->key.len > 0 ? r->key : span_str(name));
    amqp10_add_number(&w, AMQP10_UINT, handle);
    amqp10_add_flag(&w, is_receiver);
    amqp10_add_number(&w, AMQP10_UBYTE, is_settled ? AMQP10_SETTLED : AMQP10_UNSETTLED);
    amqp10_add_number(&w, AMQP10_UBYTE, 0);
    add_terminus(&w, AMQP10_SOURCE, is_receiver ? r : NULL);
    add_terminus(&w, AMQP10_TARGET, is_receiver ? NULL : r);
    amqp10_add_nulls(&w, 2);
    amqp10_add_number(&w, is_receiver ? AMQP10_NULL : AMQP10_UINT, 0);
    if (is_receiver) {
        add_receiver_properties(&w, r);
    }
    amqp10_frame_end(&w, span_of(NULL, 0));
}

static void send_detach(struct amqp10_end *a, uint32_t handle)
{
    struct amqp10_writer w = amqp10_frame_begin(&a->socket.conn.out, 0, AMQP10_DETACH);
    amqp10_add_number(&w, AMQP10_UINT, handle);
    amqp10_add_flag(&w, true);
    amqp10_frame_end(&w, span_of(NULL, 0));
}

// A cancel only withdraws the credit, because a detach would release the unsettled deliveries.
static void request(void *driver, const struct link_request *r)
{
    struct amqp10_end *a = driver;
    amqp10_end_flush(a);
    if (r->action == LINK_CANCEL) {
        move_receiver(a, RECEIVER_IDLE);
        a->receiver.credit = 0;
        amqp10_end_send_flow(a, &a->receiver, true);
    } else if (r->action == LINK_PING) {
        amqp10_end_send_flow(a, &a->receiver, true);
    } else if (r->action == LINK_CONSUME) {
        if (a->receiver.is_attached) {
            send_detach(a, a->receiver.handle);
            move_receiver(a, RECEIVER_DETACHING);
        } else {
            send_attach(a, r, a->receiver.handle);
        }
    } else if (r->action == LINK_WATCH) {
        assert(!a->sender.is_attached && !a->watcher.is_attached);
        send_attach(a, r, a->watcher.handle);
    } else if (r->action == LINK_UNWATCH) {
        send_detach(a, a->watcher.handle);
    } else {
        assert(r->action == LINK_ATTACH_TARGET && a->sections.len == 0);
        buf_span_bytes(&a->sections, r->arguments);
        send_attach(a, r, a->sender.handle);
    }
}

// RabbitMQ echoes the filter even for a queue, which it tells from a stream by the distribution mode.
static bool lacks_filter(const struct link_request *r, const struct amqp10_composite *source)
{
    struct table_value offset;
    return table_find(r->arguments, "x-stream-offset", &offset) &&
           (amqp10_find(&source->fields[SOURCE_FILTER], OFFSET_FILTER).type == AMQP10_NULL ||
            span_equal(source->fields[SOURCE_DISTRIBUTION].bytes, span_str("move")));
}

static void on_attach(struct amqp10_end *a, const struct amqp10_composite *m)
{
    const bool is_sender = amqp10_uint(m, ATTACH_IS_RECEIVER);
    const struct link_request *r = end_asked(a->end);
    const bool is_watcher = !is_sender && r && r->action == LINK_WATCH;
    struct amqp10_terminus *t = is_sender ? &a->sender : is_watcher ? &a->watcher : &a->receiver;
    const bool is_expected =
        is_watcher || (r && r->action == (is_sender ? LINK_ATTACH_TARGET : LINK_CONSUME));
    struct amqp10_composite terminus;
    if (!is_expected || t->is_attached ||
        amqp10_composite_read(m->encoded[is_sender ? ATTACH_TARGET : ATTACH_SOURCE], &terminus) != RC_OK) {
        end_fail(a->end, 0, "the other side sent an unexpected attach");
        return;
    }
    *t = (struct amqp10_terminus){.is_attached = true,
                                  .handle = t->handle,
                                  .peer_handle = amqp10_uint(m, ATTACH_HANDLE),
                                  .delivery_count = is_sender ? 0 : amqp10_uint(m, ATTACH_DELIVERY_COUNT)};
    if (terminus.code == AMQP10_NOTHING) {
        return;  // A refusal. The detach that follows says why.
    }
    if (is_sender) {
        a->message_max = m->fields[ATTACH_MESSAGE_MAX].number;
    } else if (lacks_filter(r, &terminus)) {
        end_answer(a->end, REPLY_PRECONDITION_FAILED, span_str("the source does not support x-stream-offset"),
                   NULL);
        return;
    } else if (!is_watcher) {
        move_receiver(a, RECEIVER_RECEIVING);
        a->prefetch = r->prefetch > 0 ? r->prefetch : UINT16_MAX;
    }
    const struct amqp10_value id = amqp10_find(&m->fields[ATTACH_PROPERTIES], STREAM_ID_KEY);
    const struct link_answer answer = {
        .stream_id = stream_id_read(id.type == AMQP10_STRING ? id.bytes : span_str(""))};
    end_answer(a->end, 0, span_str(""), &answer);
}

// ---- endings ----

// Returns the reply code of AMQP 0-9-1 that comes closest.
static uint16_t explain(struct span error, const char *what, char *text, size_t size)
{
    struct amqp10_value fields[2];
    read_list(error, fields, 2);
    const struct span condition = fields[0].type == AMQP10_SYMBOL ? fields[0].bytes : span_str("no reason");
    const struct span description = fields[1].type == AMQP10_STRING ? fields[1].bytes : span_str("");
    snprintf(text, size, "the other side ended the %s: %.*s %.*s", what, SPAN_TEXT(condition),
             SPAN_TEXT(description));
    if (span_equal(condition, span_str("amqp:not-found")) ||
        span_equal(condition, span_str("amqp:resource-deleted"))) {
        return REPLY_NOT_FOUND;
    }
    return span_equal(condition, span_str("amqp:unauthorized-access")) ? REPLY_ACCESS_REFUSED
                                                                       : REPLY_PRECONDITION_FAILED;
}

static void on_ending(struct amqp10_end *a, const struct amqp10_composite *m)
{
    const bool is_detach = m->code == AMQP10_DETACH;
    const bool is_receiver =
        is_detach && a->receiver.is_attached && amqp10_uint(m, DETACH_HANDLE) == a->receiver.peer_handle;
    const struct link_request *r = end_asked(a->end);
    if (is_receiver && a->receiver_state == RECEIVER_DETACHING && r) {
        a->receiver.is_attached = false;
        move_receiver(a, RECEIVER_IDLE);
        send_attach(a, r, a->receiver.handle);
        return;
    }
    if (is_detach && r && r->action == LINK_UNWATCH &&
        amqp10_uint(m, DETACH_HANDLE) == a->watcher.peer_handle && !amqp10_has(m, DETACH_CAUSE)) {
        a->watcher.is_attached = false;
        end_answer(a->end, 0, span_str(""), NULL);
        return;
    }
    char text[sizeof(a->end->error.text)];
    const uint16_t code = explain(m->encoded[is_detach ? DETACH_CAUSE : 0],
                                  is_detach               ? "link"
                                  : m->code == AMQP10_END ? "session"
                                                          : "connection",
                                  text, sizeof(text));
    if (r && r->action != LINK_CANCEL && r->action != LINK_PING) {
        end_answer(a->end, code, span_str(text), NULL);
    }
    end_fail(a->end, code, "%s", text);
}

// ---- frames ----

static bool on_frame(struct amqp10_end *a, const struct amqp10_frame *f)
{
    const struct amqp10_composite *m = &f->body;
    const bool is_begun = a->step >= IS_BEGUN;
    if (m->code == AMQP10_TRANSFER && is_begun) {
        return amqp10_end_on_transfer(a, f);
    }
    if (m->code == AMQP10_DISPOSITION && is_begun) {
        amqp10_end_on_disposition(a, m);
    } else if (m->code == AMQP10_FLOW && is_begun) {
        amqp10_end_on_flow(a, m);
    } else if (m->code == AMQP10_ATTACH && is_begun) {
        on_attach(a, m);
    } else if (m->code == AMQP10_DETACH || m->code == AMQP10_END || m->code == AMQP10_CLOSE) {
        on_ending(a, m);
    } else if (m->code == AMQP10_OPEN && a->step == AWAIT_OPEN) {
        on_open(a, m);
    } else if (m->code == AMQP10_BEGIN && a->step == AWAIT_BEGIN) {
        a->next_incoming = amqp10_uint(m, BEGIN_NEXT_OUTGOING);
        a->peer_window = amqp10_uint(m, BEGIN_INCOMING_WINDOW);
        amqp10_end_move(a, IS_BEGUN);
        end_opened(a->end);
    } else if (m->code != AMQP10_NOTHING) {
        end_fail(a->end, 0, "the other side sent an unexpected frame with the code 0x%x", m->code);
    }
    return true;
}

static bool awaits_header(const struct amqp10_end *a)
{
    return a->step == AWAIT_SASL_HEADER || a->step == AWAIT_HEADER;
}

static void take_header(struct amqp10_end *a, struct span header)
{
    const bool is_sasl = a->step == AWAIT_SASL_HEADER;
    if (memcmp(header.ptr, is_sasl ? AMQP10_SASL_HEADER : AMQP10_PROTOCOL_HEADER, AMQP10_HEADER_BYTES) != 0) {
        end_fail(a->end, 0, "the other side does not speak AMQP 1.0 %s SASL on this port",
                 is_sasl ? "with" : "without");
    }
    amqp10_end_move(a, is_sasl ? AWAIT_MECHANISMS : AWAIT_OPEN);
}

// The head of a frame is as long as a protocol header, and begins with the frame's size.
static size_t frame_size(struct end_socket *s, struct span input)
{
    if (awaits_header(end_of(s)) || input.len < AMQP10_HEADER_BYTES) {
        return AMQP10_HEADER_BYTES;
    }
    struct reader r = reader_of(input);
    const uint32_t size = reader_u32be(&r);
    if (size < AMQP10_HEADER_BYTES || size > SOCKET_FRAME_MAX) {
        end_fail(s->end, 0, "the other side sent a frame of %u bytes", size);
    }
    return size;
}

static bool take_frame(struct end_socket *s, struct span frame)
{
    struct amqp10_end *a = end_of(s);
    struct amqp10_frame f;
    if (awaits_header(a)) {
        take_header(a, frame);
    } else if (amqp10_frame_read(frame, SOCKET_FRAME_MAX, &f) != RC_OK ||
               f.is_sasl != (a->step < AWAIT_HEADER)) {
        end_fail(a->end, 0, "the other side sent a frame that does not decode");
    } else if (f.is_sasl) {
        on_sasl(a, frame);
    } else {
        return on_frame(a, &f);
    }
    return true;
}

// ---- the driver ----

static void before_write(struct end_socket *s)
{
    amqp10_end_flush(end_of(s));
}

static void *start(struct link_end *end)
{
    static const struct socket_wire WIRE = {.frame_size = frame_size,
                                            .frame = take_frame,
                                            .before_write = before_write,
                                            .put_heartbeat = amqp10_put_empty_frame};
    struct amqp10_end *a = mem_zalloc(sizeof(*a));
    a->end = end;
    a->receiver.handle = 1;
    end_socket_start(&a->socket, end, &WIRE);
    if (mechanism_of(&end->uri) == LINK_NO_SASL) {
        send_open(a);
    } else {
        buf_bytes(&a->socket.conn.out, AMQP10_SASL_HEADER, AMQP10_HEADER_BYTES);
    }
    return a;
}

static uint64_t run(void *driver, uint64_t now_ns)
{
    return end_socket_run(&((struct amqp10_end *)driver)->socket, now_ns);
}

static void pause_changed(void *driver)
{
    end_socket_pause_changed(&((struct amqp10_end *)driver)->socket);
}

// A broker with a resource alarm leaves the session's window closed.
static enum link_pressure pressure(const void *driver)
{
    const struct amqp10_end *a = driver;
    if (a->peer_window == 0 && a->end->unconfirmed.count == 0 && a->held.len == 0) {
        return LINK_BLOCKED;
    }
    const bool is_full = a->peer_window == 0 || a->sender.credit == 0 || a->held.len > 0;
    return is_full || !connection_has_room(&a->socket.conn) ? LINK_FULL : LINK_WRITABLE;
}

static void close_connection(void *driver)
{
    struct amqp10_end *a = driver;
    amqp10_end_move(a, IS_CLOSING);
    amqp10_end_flush(a);
}

static void free_driver(void *driver)
{
    struct amqp10_end *a = driver;
    end_socket_deinit(&a->socket);
    buf_deinit(&a->message);
    buf_deinit(&a->sections);
    buf_deinit(&a->held);
    free(a);
}

const struct end_driver end_amqp10_driver = {.start = start,
                                             .run = run,
                                             .request = request,
                                             .settle = amqp10_end_settle,
                                             .pause_changed = pause_changed,
                                             .publish = amqp10_end_publish,
                                             .pressure = pressure,
                                             .close = close_connection,
                                             .free = free_driver};
