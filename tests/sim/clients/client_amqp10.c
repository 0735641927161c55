// SPDX-License-Identifier: Apache-2.0
// The AMQP 1.0 client. It has one session, with a sender for each route and one receiver.
#include "proto/amqp10/frame.h"
#include "proto/amqp10/sections.h"
#include "tests/sim/clients/amqp10_message.h"
#include "tests/sim/clients/client.h"

enum {
    RECEIVER = CLIENT_ROUTES_MAX,  // A link's handle is its index. Those before this one are senders.
    LINKS_COUNT,
    FRAME_MAX_SMALL = 4096,
    FRAME_MAX_LARGE = 131072,
    PAYLOAD_MAX = 60000,
    WINDOW_SMALL = 3,
    WINDOW_LARGE = 100000,
    TEXT_BYTES = 64,
};

struct link {
    bool is_attached, is_detaching;
    uint32_t remote_handle;
    uint32_t delivery_count;
    uint32_t limit;  // The delivery count at which the credit is used up.
};

struct wire {
    uint32_t frame_max, window;
    bool is_open;
    uint32_t next_outgoing, outgoing_limit;  // In transfer frames.
    uint32_t next_incoming, incoming_limit;
    uint32_t next_delivery;
    struct link links[LINKS_COUNT];
    bool is_receiving;  // A delivery has begun and has more frames.
    struct delivery delivery;
};

static struct amqp10_writer begin_frame(struct client *c, enum amqp10_code code)
{
    return amqp10_frame_begin(&c->out, 0, code);
}

static void end_frame(struct amqp10_writer *f)
{
    amqp10_frame_end(f, span_of(NULL, 0));
}

static void add_text(struct amqp10_writer *f, const char *text)
{
    amqp10_put(amqp10_field(f), amqp10_bytes(AMQP10_STRING, span_str(text)));
}

static void add_uint(struct amqp10_writer *f, uint32_t number)
{
    amqp10_add_number(f, AMQP10_UINT, number);
}

static void send_empty(struct client *c, enum amqp10_code code)
{
    struct amqp10_writer f = begin_frame(c, code);
    end_frame(&f);
}

// ---- the connection and the session ----

static void log_in(struct client *c)
{
    struct wire *w = c->wire;
    *w = (struct wire){.frame_max = run_chance(c->run, 2) ? FRAME_MAX_SMALL : FRAME_MAX_LARGE,
                       .window = run_chance(c->run, 4) ? WINDOW_SMALL : WINDOW_LARGE};
    c->scratch.len = 0;
    buf_printf(&c->scratch, "%c%s%c%s", 0, c->style.user, 0, PASSWORD);
    buf_bytes(&c->out, AMQP10_SASL_HEADER, AMQP10_HEADER_BYTES);
    struct amqp10_writer f = begin_frame(c, AMQP10_SASL_INIT);
    amqp10_put_symbol(amqp10_field(&f), "PLAIN");
    amqp10_put(amqp10_field(&f), amqp10_bytes(AMQP10_BINARY, buf_span(&c->scratch)));
    end_frame(&f);
}

static void begin_session(struct client *c)
{
    struct wire *w = c->wire;
    *w = (struct wire){.frame_max = w->frame_max, .window = w->window, .is_open = true};
    struct amqp10_writer f = begin_frame(c, AMQP10_BEGIN);
    amqp10_add_nulls(&f, 1);
    add_uint(&f, 0);
    add_uint(&f, w->window);
    add_uint(&f, WINDOW_LARGE);
    end_frame(&f);
}

// The codec does not know the frames that only a server sends during SASL.
static void on_sasl(struct client *c, struct span frame)
{
    const struct wire *w = c->wire;
    struct reader r = reader_of(frame);
    struct amqp10_value descriptor, list, code;
    reader_take(&r, AMQP10_HEADER_BYTES);
    if (!amqp10_read_descriptor(&r, &descriptor) || !amqp10_read(&r, &list) ||
        descriptor.number != AMQP10_SASL_OUTCOME) {
        return;
    }
    amqp10_fields_read(&list, &code, 1);
    if (code.number != 0) {
        client_refused(c, "the SASL outcome %u", (unsigned)code.number);
        return;
    }
    char hostname[TEXT_BYTES];
    snprintf(hostname, sizeof(hostname), "vhost:%s", c->style.vhost);
    buf_bytes(&c->out, AMQP10_PROTOCOL_HEADER, AMQP10_HEADER_BYTES);
    struct amqp10_writer f = begin_frame(c, AMQP10_OPEN);
    add_text(&f, c->name);
    add_text(&f, hostname);
    add_uint(&f, w->frame_max);
    amqp10_add_nulls(&f, 1);
    add_uint(&f, c->style.heartbeat_s * 1000);
    end_frame(&f);
    begin_session(c);
}

static void heartbeat(struct client *c)
{
    if (((struct wire *)c->wire)->is_open) {
        amqp10_put_empty_frame(&c->out);
    }
}

static void end_session(struct client *c)
{
    send_empty(c, AMQP10_END);
}

static void close_connection(struct client *c)
{
    send_empty(c, AMQP10_CLOSE);
}

// Opens the session's window, and with `has_credit` also states the receiver's credit.
static void send_flow(struct client *c, bool has_credit)
{
    struct wire *w = c->wire;
    const struct link *link = &w->links[RECEIVER];
    w->incoming_limit = w->next_incoming + w->window;
    struct amqp10_writer f = begin_frame(c, AMQP10_FLOW);
    add_uint(&f, w->next_incoming);
    add_uint(&f, w->window);
    add_uint(&f, w->next_outgoing);
    add_uint(&f, WINDOW_LARGE);
    if (has_credit) {
        add_uint(&f, RECEIVER);
        add_uint(&f, link->delivery_count);
        add_uint(&f, link->limit - link->delivery_count);
    }
    end_frame(&f);
}

// ---- links ----

static void add_offset_filter(struct amqp10_writer *source, uint64_t offset)
{
    static const char NAME[] = "rabbitmq:stream-offset-spec";
    amqp10_add_nulls(source, SOURCE_FILTER - 1);
    struct buf *to = amqp10_field(source);
    const size_t at = amqp10_begin(to);
    amqp10_put_symbol(to, NAME);
    buf_u8(to, 0);  // A described value follows.
    amqp10_put_symbol(to, NAME);
    amqp10_put(to, amqp10_number(AMQP10_ULONG, offset));
    amqp10_end(to, at, AMQP10_MAP, 2);
}

static void attach(struct client *c, uint32_t handle, const char *address, bool is_settled)
{
    struct wire *w = c->wire;
    const char name[] = {(char)('0' + handle), 0};
    w->links[handle] = (struct link){0};
    struct amqp10_writer f = begin_frame(c, AMQP10_ATTACH);
    add_text(&f, name);
    add_uint(&f, handle);
    amqp10_add_flag(&f, handle == RECEIVER);
    amqp10_add_number(&f, AMQP10_UBYTE, is_settled ? AMQP10_SETTLED : AMQP10_UNSETTLED);
    amqp10_add_number(&f, AMQP10_UBYTE, 0);
    struct amqp10_writer source = amqp10_composite_begin(amqp10_field(&f), AMQP10_SOURCE);
    if (handle == RECEIVER) {
        add_text(&source, address);
        if (client_reads_stream(c)) {
            add_offset_filter(&source, c->reading.next_offset);
        }
    }
    amqp10_composite_end(&source);
    struct amqp10_writer target = amqp10_composite_begin(amqp10_field(&f), AMQP10_TARGET);
    if (handle != RECEIVER) {
        add_text(&target, address);
    }
    amqp10_composite_end(&target);
    amqp10_add_nulls(&f, ATTACH_DELIVERY_COUNT - ATTACH_UNSETTLED);
    add_uint(&f, 0);
    end_frame(&f);
}

static void on_begin(struct client *c, const struct amqp10_composite *begin)
{
    struct wire *w = c->wire;
    w->next_incoming = amqp10_uint(begin, BEGIN_NEXT_OUTGOING);
    w->incoming_limit = w->next_incoming + w->window;
    w->outgoing_limit = amqp10_uint(begin, BEGIN_INCOMING_WINDOW);
    for (uint32_t i = 0; i < c->style.routes_count; i++) {
        const struct route *route = c->style.routes[i];
        char address[TEXT_BYTES];
        snprintf(address, sizeof(address), "%s%s",
                 *route->exchange ? "/exchanges/" TOPIC_EXCHANGE "/" : "/queues/", route->key);
        attach(c, i, address, c->style.publishing == PUBLISH_UNCONFIRMED);
    }
    client_opened(c);
}

static void on_attach(struct client *c, const struct amqp10_composite *answer)
{
    struct wire *w = c->wire;
    const struct span name = answer->fields[ATTACH_NAME].bytes;
    const uint32_t handle = name.len == 1 ? (uint32_t)name.ptr[0] - '0' : LINKS_COUNT;
    if (handle >= LINKS_COUNT || w->links[handle].is_attached) {
        client_violation(c, "gets an attach that it has not asked for");
        return;
    }
    const uint32_t count = handle == RECEIVER ? amqp10_uint(answer, ATTACH_DELIVERY_COUNT) : 0;
    w->links[handle] = (struct link){.is_attached = true,
                                     .remote_handle = amqp10_uint(answer, ATTACH_HANDLE),
                                     .delivery_count = count,
                                     .limit = count};
    // Without a source the link is refused, and a detach follows.
    if (handle == RECEIVER && amqp10_has(answer, ATTACH_SOURCE)) {
        client_subscribed(c);
    }
}

static struct link *link_of(struct client *c, uint32_t remote_handle)
{
    struct wire *w = c->wire;
    for (uint32_t i = 0; i < LINKS_COUNT; i++) {
        if (w->links[i].is_attached && w->links[i].remote_handle == remote_handle) {
            return &w->links[i];
        }
    }
    client_violation(c, "gets a frame for a link that is not attached");
    return NULL;
}

static void refuse(struct client *c, const char *frame, struct span error)
{
    struct reader r = reader_of(error);
    struct amqp10_value descriptor, list = {0}, fields[2];
    if (amqp10_read_descriptor(&r, &descriptor)) {
        amqp10_read(&r, &list);
    }
    amqp10_fields_read(&list, fields, 2);
    client_refused(c, "%s '%.*s: %.*s'", frame, TEXT_OF(fields[0].bytes), TEXT_OF(fields[1].bytes));
}

static void on_detach(struct client *c, const struct amqp10_composite *detach)
{
    struct link *link = link_of(c, amqp10_uint(detach, DETACH_HANDLE));
    if (link && link->is_detaching && !amqp10_has(detach, DETACH_CLOSED + 1)) {
        link->is_attached = ((struct wire *)c->wire)->is_receiving = false;
        client_unsubscribed(c);
    } else if (link) {
        refuse(c, "detach", detach->encoded[DETACH_CLOSED + 1]);
    }
}

// ---- publishing ----

static bool is_before(uint32_t a, uint32_t b)
{
    return (int32_t)(a - b) < 0;
}

// The client begins a message only if the window has room for all frames of the largest one.
static bool can_publish(const struct client *c, uint32_t route)
{
    const struct wire *w = c->wire;
    const struct link *link = &w->links[route];
    return link->is_attached && is_before(link->delivery_count, link->limit) &&
           is_before(w->next_outgoing + 64, w->outgoing_limit);
}

static void publish(struct client *c, struct publication *p, struct span body)
{
    struct wire *w = c->wire;
    const uint32_t id = w->next_delivery++;
    p->number = id;
    w->links[p->route].delivery_count++;
    c->scratch.len = 0;
    amqp10_message_put(&c->scratch, p->message, body);
    for (struct reader r = reader_of(buf_span(&c->scratch)); reader_left(&r) > 0; w->next_outgoing++) {
        const bool has_more = reader_left(&r) > PAYLOAD_MAX;
        struct amqp10_writer f = begin_frame(c, AMQP10_TRANSFER);
        add_uint(&f, p->route);
        add_uint(&f, id);
        amqp10_put(amqp10_field(&f), amqp10_bytes(AMQP10_BINARY, span_of(&id, sizeof(id))));
        add_uint(&f, 0);
        amqp10_add_flag(&f, c->style.publishing == PUBLISH_UNCONFIRMED);
        amqp10_add_flag(&f, has_more);
        amqp10_frame_end(&f, reader_span(&r, has_more ? PAYLOAD_MAX : reader_left(&r)));
    }
}

static void on_flow(struct client *c, const struct amqp10_composite *flow)
{
    struct wire *w = c->wire;
    w->outgoing_limit = amqp10_uint(flow, FLOW_NEXT_INCOMING) + amqp10_uint(flow, FLOW_INCOMING_WINDOW);
    struct link *link = amqp10_has(flow, FLOW_HANDLE) ? link_of(c, amqp10_uint(flow, FLOW_HANDLE)) : NULL;
    if (link && link != &w->links[RECEIVER]) {
        link->limit = amqp10_uint(flow, FLOW_DELIVERY_COUNT) + amqp10_uint(flow, FLOW_CREDIT);
    }
}

// A message without a route is released. It counts as confirmed, so that it is missed if it had a route.
static void on_disposition(struct client *c, const struct amqp10_composite *d)
{
    struct amqp10_composite state;
    if (!amqp10_uint(d, DISPOSITION_IS_RECEIVER)) {
        return;
    }
    if (amqp10_composite_read(d->encoded[DISPOSITION_STATE], &state) != RC_OK) {
        client_violation(c, "gets a malformed outcome");
        return;
    }
    const uint32_t first = amqp10_uint(d, DISPOSITION_FIRST);
    const uint32_t last = amqp10_has(d, DISPOSITION_LAST) ? amqp10_uint(d, DISPOSITION_LAST) : first;
    client_answered(c, first, last, state.code == AMQP10_ACCEPTED || state.code == AMQP10_RELEASED);
}

// ---- consuming ----

static void subscribe(struct client *c)
{
    char address[TEXT_BYTES];
    snprintf(address, sizeof(address), "/queues/%s", c->style.sink->name);
    attach(c, RECEIVER, address, c->style.is_auto_ack);
}

static void unsubscribe(struct client *c)
{
    ((struct wire *)c->wire)->links[RECEIVER].is_detaching = true;
    struct amqp10_writer f = begin_frame(c, AMQP10_DETACH);
    add_uint(&f, RECEIVER);
    amqp10_add_flag(&f, true);
    end_frame(&f);
}

static void replenish(struct client *c)
{
    struct link *link = &((struct wire *)c->wire)->links[RECEIVER];
    const uint32_t limit = link->delivery_count + c->style.prefetch - client_count_held(c);
    if (is_before(link->limit, limit)) {
        link->limit = limit;
        send_flow(c, true);
    }
}

static void settle(struct client *c, const struct held *h)
{
    static const enum amqp10_code STATES[] = {[OUTCOME_ACCEPT] = AMQP10_ACCEPTED,
                                              [OUTCOME_REQUEUE] = AMQP10_RELEASED,
                                              [OUTCOME_FAIL] = AMQP10_MODIFIED,
                                              [OUTCOME_DISCARD] = AMQP10_REJECTED};
    struct amqp10_writer f = begin_frame(c, AMQP10_DISPOSITION);
    amqp10_add_flag(&f, true);
    add_uint(&f, (uint32_t)h->tag);
    amqp10_add_nulls(&f, 1);
    amqp10_add_flag(&f, true);
    struct amqp10_writer state = amqp10_composite_begin(amqp10_field(&f), STATES[h->outcome]);
    if (h->outcome == OUTCOME_FAIL) {
        amqp10_add_flag(&state, true);
    }
    amqp10_composite_end(&state);
    end_frame(&f);
}

static void on_transfer(struct client *c, const struct amqp10_frame *f)
{
    struct wire *w = c->wire;
    struct link *link = &w->links[RECEIVER];
    if (link_of(c, amqp10_uint(&f->body, TRANSFER_HANDLE)) != link ||
        !is_before(w->next_incoming, w->incoming_limit) || !is_before(link->delivery_count, link->limit)) {
        client_violation(c, "gets a transfer beyond its credit or its session's window");
        return;
    }
    if (!w->is_receiving) {
        c->partial.len = 0;
        w->delivery = (struct delivery){.tag = amqp10_uint(&f->body, TRANSFER_ID)};
    }
    if (++w->next_incoming == w->incoming_limit && c->state == CLIENT_OPEN) {
        send_flow(c, false);
    }
    buf_span_bytes(&c->partial, f->payload);
    w->delivery.is_settled |= amqp10_uint(&f->body, TRANSFER_SETTLED) != 0;
    const bool is_aborted = amqp10_uint(&f->body, TRANSFER_ABORTED);
    w->is_receiving = amqp10_uint(&f->body, TRANSFER_MORE) && !is_aborted;
    if (w->is_receiving) {
        return;
    }
    link->delivery_count++;
    if (is_aborted) {
        return;
    }
    if (amqp10_message_read(buf_span(&c->partial), &w->delivery)) {
        client_delivered(c, &w->delivery);
    } else {
        client_violation(c, "gets a malformed message");
    }
}

// ---- reading ----

static void on_performative(struct client *c, const struct amqp10_frame *f)
{
    const struct amqp10_composite *b = &f->body;
    const bool is_plain = !amqp10_has(b, 0);  // An end or a close without an error.
    if (b->code == AMQP10_TRANSFER) {
        on_transfer(c, f);
    } else if (b->code == AMQP10_DISPOSITION) {
        on_disposition(c, b);
    } else if (b->code == AMQP10_FLOW) {
        on_flow(c, b);
    } else if (b->code == AMQP10_BEGIN) {
        on_begin(c, b);
    } else if (b->code == AMQP10_ATTACH) {
        on_attach(c, b);
    } else if (b->code == AMQP10_DETACH) {
        on_detach(c, b);
    } else if (b->code == AMQP10_END && is_plain && c->state == CLIENT_REOPENING) {
        client_session_ended(c);
        begin_session(c);
    } else if (b->code == AMQP10_CLOSE && is_plain && c->state == CLIENT_LEAVING && !c->is_half_closed) {
        client_closed(c);
    } else if (b->code == AMQP10_END || b->code == AMQP10_CLOSE) {
        refuse(c, b->code == AMQP10_END ? "end" : "close", b->encoded[0]);
    }
}

static size_t read_frame(struct client *c, struct span input)
{
    if (input.len >= AMQP10_HEADER_BYTES && span_starts_with(input, "AMQP")) {
        return AMQP10_HEADER_BYTES;
    }
    struct amqp10_frame f;
    if (amqp10_frame_read(input, ((struct wire *)c->wire)->frame_max, &f) != RC_OK) {
        client_violation(c, "gets a frame that is malformed or too large");
        return 0;
    }
    if (f.size > 0 && f.is_sasl) {
        on_sasl(c, span_of(input.ptr, f.size));
    } else if (f.size > 0) {
        on_performative(c, &f);
    }
    return f.size;
}

const struct client_protocol client_amqp10 = {.name = "amqp10",
                                              .port = WORLD_AMQP,
                                              .wire_bytes = sizeof(struct wire),
                                              .silence_percent = 100,
                                              .heartbeat_percent = 100,
                                              .has_final_goodbye = true,
                                              .has_own_credit = true,
                                              .log_in = log_in,
                                              .read = read_frame,
                                              .heartbeat = heartbeat,
                                              .close = close_connection,
                                              .publish = publish,
                                              .subscribe = subscribe,
                                              .unsubscribe = unsubscribe,
                                              .settle = settle,
                                              .can_publish = can_publish,
                                              .end_session = end_session,
                                              .replenish = replenish};
