// SPDX-License-Identifier: Apache-2.0
// Attaching, refusing and detaching links (OASIS AMQP 1.0, part 2, section 2.6).
#include "node/base/mem.h"
#include "node/protocol/amqp10/client.h"
#include "node/session/service.h"
#include <inttypes.h>
#include <stdio.h>

enum { NAME_MAX_BYTES = 1024, ABANDONED_MAX = 256 };

// One `attach` while it is checked.
struct request {
    struct amqp10_session *session;
    const struct amqp10_composite *attach;
    struct amqp10_composite terminus;  // The source of a consumer, or the target of a publisher.
    bool is_consumer, is_dynamic, is_anonymous;
    struct amqp10_address address;
    const struct broker_queue *queue;
    const char *condition;  // Of a refusal that has no reply code.
    struct session_error error;
};

const char *amqp10_condition_of(const struct session_error *error)
{
    switch (error->code) {
    case 403:
        return AMQP10_UNAUTHORIZED;
    case 404:
        return "amqp:not-found";
    case 405:
        return "amqp:resource-locked";
    case 406:
        return "amqp:precondition-failed";
    case 540:
        return AMQP10_NOT_IMPLEMENTED;
    default:
        return "amqp:internal-error";
    }
}

// ---- a link's life ----

void amqp10_link_due(struct amqp10_link *l)
{
    if (!l->is_detached && list_is_empty(&l->due_link)) {
        list_add_tail(&l->session->client->service->due_links, &l->due_link);
    }
}

void amqp10_link_charge(struct amqp10_link *l)
{
    struct amqp10_client *c = l->session->client;
    struct budget *budget = c->service->shared->budget;
    if (l->is_consumer) {
        c->held_bytes += l->message.cap - l->message_charged;
    } else {
        amqp10_partial_changed(l);
    }
    budget_set(budget, l->is_consumer ? BUDGET_OUTPUT : BUDGET_PARTIAL, &l->message_charged, l->message.cap);
    budget_set(budget, BUDGET_INPUT, &l->own_charged,
               sizeof(*l) + l->answer.cap + l->subscription.tag.len + l->subscription.arguments.len +
                   amqp10_filter_bytes(l->filter));
}

static struct amqp10_link *link_create(const struct request *r)
{
    struct amqp10_link *l = mem_zalloc(sizeof(*l));
    l->session = r->session;
    l->handle = amqp10_uint(r->attach, ATTACH_HANDLE);
    l->is_consumer = r->is_consumer;
    l->is_dynamic = r->is_dynamic;
    l->is_anonymous = r->is_anonymous;
    l->address = r->address;
    l->mode =
        amqp10_has(r->attach, ATTACH_SEND_MODE) ? amqp10_uint(r->attach, ATTACH_SEND_MODE) : AMQP10_MIXED;
    l->delivery_count = r->is_consumer ? 0 : amqp10_uint(r->attach, ATTACH_DELIVERY_COUNT);
    l->message_max = r->attach->fields[ATTACH_MESSAGE_MAX].number;
    list_init(&l->due_link);
    list_init(&l->partial_link);
    list_init(&l->unsettled);
    list_init(&l->stalled_link);
    list_init(&l->draining_link);
    list_init(&l->sync.link);
    map_init_u64(&l->unconfirmed);
    map_put(&l->session->links, l->handle, l);
    return l;
}

void amqp10_link_stop(struct amqp10_link *l)
{
    struct amqp10_client *c = l->session->client;
    if (l->is_detached) {
        return;
    }
    l->is_detached = true;
    list_remove(&l->due_link);
    amqp10_consume_stop(l);
    if (l->publisher) {
        publisher_destroy(l->publisher);
        l->publisher = NULL;
    }
    if (c->overdrawn_link == l) {
        c->overdrawn_link = NULL;
    }
    if (l->is_dynamic) {
        struct topology_call call = {0};
        topology_queue_delete(&call, &c->session,
                              (struct broker_queue_delete){.name = amqp10_key_of(&l->address)}, NULL);
        topology_abandon(&call);
    }
    l->message.len = l->answer.len = 0;
    buf_shrink(&l->answer, 0);
    buf_shrink(&l->message, 0);
    amqp10_link_charge(l);
    if (!c->is_reading) {  // A transfer may have been waiting for this link.
        amqp10_go_on(c);
    }
}

void amqp10_link_free(struct amqp10_link *l)
{
    amqp10_link_stop(l);
    budget_release(l->session->client->service->shared->budget, BUDGET_INPUT, l->own_charged);
    map_remove(&l->session->links, l->handle);
    map_deinit(&l->unconfirmed);
    buf_deinit(&l->answer);
    buf_deinit(&l->message);
    free(l);
}

void amqp10_link_answer(struct amqp10_link *l)
{
    struct amqp10_client *c = l->session->client;
    if (l->answer.len > c->frame_max) {
        amqp10_close(c, "amqp:frame-size-too-small", "the answer to `attach` exceeds max-frame-size");
    } else if (l->answer.len > 0 && !l->session->is_ended) {
        buf_span_bytes(&c->out, buf_span(&l->answer));
        amqp10_output_added(c);
    }
    l->answer.len = 0;
    buf_shrink(&l->answer, 0);
    amqp10_link_charge(l);
}

static void detach(struct amqp10_link *l, bool is_closed, const char *condition, const char *text)
{
    amqp10_link_answer(l);
    if (l->is_detached) {
        return;
    }
    amqp10_publish_report(l);
    amqp10_link_stop(l);
    struct amqp10_writer w = amqp10_session_frame(l->session, AMQP10_DETACH);
    amqp10_add_number(&w, AMQP10_UINT, l->handle);
    amqp10_add_flag(&w, is_closed);
    amqp10_add_error(&w, condition, text);
    amqp10_send(l->session->client, &w);
}

void amqp10_link_fail(struct amqp10_link *l, const char *condition, const char *text)
{
    detach(l, true, condition, text);
}

void amqp10_link_refuse(struct amqp10_link *l, const struct session_error *error)
{
    if (error->code == 403) {
        amqp10_session_fail(l->session, AMQP10_UNAUTHORIZED, error->text);
    } else {
        amqp10_link_fail(l, amqp10_condition_of(error), error->text);
    }
}

void amqp10_on_detach(struct amqp10_link *l, const struct amqp10_composite *frame)
{
    detach(l, amqp10_uint(frame, DETACH_CLOSED), NULL, NULL);
    amqp10_link_free(l);
}

// ---- our `attach` ----

// `filters` is the encoded map of the filters in force.
static void add_terminus(struct amqp10_writer *outer, const struct request *r, struct span filters)
{
    static const char *const outcomes[] = {"amqp:accepted:list", "amqp:rejected:list", "amqp:released:list",
                                           "amqp:modified:list", NULL};
    struct amqp10_writer w = amqp10_composite_begin(amqp10_field(outer), r->terminus.code);
    if (r->is_dynamic) {
        char address[UINT8_MAX];
        snprintf(address, sizeof(address), "/queues/%s", r->session->client->dynamic_name);
        amqp10_put(amqp10_field(&w), amqp10_bytes(AMQP10_STRING, span_str(address)));
    } else {
        amqp10_add_encoded(&w, r->terminus.encoded[TERMINUS_ADDRESS]);
    }
    amqp10_add_nulls(&w, 3);
    amqp10_add_flag(&w, r->is_dynamic);
    if (r->is_consumer) {
        amqp10_add_nulls(&w, 1);
        amqp10_put_symbol(amqp10_field(&w), queue_type_traits(r->queue->type)->is_log ? "copy" : "move");
        amqp10_add_encoded(&w, filters);
        struct amqp10_writer released = amqp10_composite_begin(amqp10_field(&w), AMQP10_RELEASED);
        amqp10_composite_end(&released);
        amqp10_add_symbols(&w, outcomes);
    }
    amqp10_composite_end(&w);
}

// A refusal has a null in place of our terminus, and repeats the client's settle modes.
static void write_answer(struct amqp10_link *l, const struct request *r, bool is_refused, struct span filters)
{
    l->answer.len = 0;
    struct amqp10_writer w = amqp10_frame_begin(&l->answer, l->session->channel, AMQP10_ATTACH);
    amqp10_add_encoded(&w, r->attach->encoded[ATTACH_NAME]);
    amqp10_add_number(&w, AMQP10_UINT, l->handle);
    amqp10_add_flag(&w, !l->is_consumer);
    amqp10_add_number(&w, AMQP10_UBYTE, l->mode);
    amqp10_add_number(&w, AMQP10_UBYTE, amqp10_uint(r->attach, ATTACH_RECEIVE_MODE));
    for (int field = ATTACH_SOURCE; field <= ATTACH_TARGET; field++) {
        if ((field == ATTACH_SOURCE) != l->is_consumer) {
            amqp10_add_encoded(&w, r->attach->encoded[field]);
        } else if (is_refused) {
            amqp10_add_nulls(&w, 1);
        } else {
            add_terminus(&w, r, filters);
        }
    }
    amqp10_add_nulls(&w, 2);
    amqp10_add_number(&w, l->is_consumer ? AMQP10_UINT : AMQP10_NULL, 0);
    amqp10_add_number(&w, AMQP10_ULONG,
                      l->is_consumer ? 0 : l->session->client->service->node->max_message_size);
    if (l->is_log && !is_refused) {
        amqp10_add_symbols(&w, (const char *const[]){"AMQP_FILTEX_PROP_V1_0", "AMQP_FILTEX_SQL_V1_0", NULL});
    }
    amqp10_frame_end(&w, span_of(NULL, 0));
}

// ---- the client's `attach` ----

static bool refuse(struct request *r, const char *condition, const char *text)
{
    r->condition = condition;
    return session_refuse(&r->error, 0, "%s", text);
}

static bool has_capability(const struct request *r, const char *name)
{
    const struct amqp10_value *all =
        &r->terminus.fields[r->is_consumer ? SOURCE_CAPABILITIES : TARGET_CAPABILITIES];
    struct amqp10_items items = amqp10_items_of(all);
    bool is_there = all->type == AMQP10_SYMBOL && span_equal(all->bytes, span_str(name));
    for (struct amqp10_value item; amqp10_next(&items, &item);) {
        is_there |= span_equal(item.bytes, span_str(name));
    }
    return is_there;
}

static bool check_fields(struct request *r)
{
    const struct amqp10_composite *a = r->attach;
    const struct amqp10_service *service = r->session->client->service;
    if (amqp10_composite_read(a->encoded[r->is_consumer ? ATTACH_SOURCE : ATTACH_TARGET], &r->terminus) !=
        RC_OK) {
        return refuse(r, AMQP10_DECODE_ERROR, "the source or target does not decode");
    }
    if (r->terminus.code == AMQP10_UNKNOWN) {
        return refuse(r, AMQP10_NOT_IMPLEMENTED, "transactions are not supported");
    }
    if (amqp10_uint(a, ATTACH_RECEIVE_MODE) != 0 || a->fields[ATTACH_UNSETTLED].count > 0) {
        return refuse(r, AMQP10_NOT_IMPLEMENTED,
                      "rcv-settle-mode second and link recovery are not supported");
    }
    if (r->terminus.code != (r->is_consumer ? AMQP10_SOURCE : AMQP10_TARGET) ||
        amqp10_uint(a, ATTACH_SEND_MODE) > AMQP10_MIXED ||
        a->fields[ATTACH_NAME].bytes.len > NAME_MAX_BYTES) {
        return refuse(r, AMQP10_INVALID_FIELD,
                      "the link has no terminus, a wrong settle mode or too long a name");
    }
    // Once a dynamic queue has been declared, only its link can delete it.
    if (budget_is_spent(service->shared->budget, BUDGET_INPUT) && map_count(&r->session->links) > 0 &&
        !r->session->client->is_answered) {
        return refuse(r, AMQP10_OVER_LIMIT, "the node has no memory for another link");
    }
    return true;
}

static bool check_address(struct request *r)
{
    const struct span address = r->terminus.fields[TERMINUS_ADDRESS].bytes;
    if (amqp10_uint(&r->terminus, TERMINUS_DYNAMIC)) {
        return has_capability(r, "temporary-queue") ||
               refuse(r, AMQP10_NOT_IMPLEMENTED, "a dynamic terminus needs the capability temporary-queue");
    }
    if (span_equal(address, span_str("/management"))) {
        return refuse(r, AMQP10_NOT_IMPLEMENTED,
                      "management over AMQP 1.0 is not supported; use the HTTP API");
    }
    r->is_anonymous = !r->is_consumer && !amqp10_has(&r->terminus, TERMINUS_ADDRESS);
    if (!r->is_anonymous &&
        (!amqp10_address_read(address, &r->address) || (r->is_consumer && r->address.exchange_len > 0))) {
        return refuse(r, AMQP10_INVALID_FIELD,
                      r->is_consumer ? "the address of a source must be /queues/QUEUE"
                                     : "the address of a target must be /queues/QUEUE, /exchanges/EXCHANGE, "
                                       "/exchanges/EXCHANGE/KEY or null");
    }
    return true;
}

// Returns false while it waits for the broker, too.
static bool declare_dynamic(struct request *r)
{
    struct amqp10_client *c = r->session->client;
    if (!c->is_answered) {
        uint64_t random[2];
        c->service->shared->random(random, sizeof(random));
        snprintf(c->dynamic_name, sizeof(c->dynamic_name), "amq.dyn-%016" PRIx64 "%016" PRIx64, random[0],
                 random[1]);
        const struct broker_queue_declare d = {
            .name = span_str(c->dynamic_name), .is_exclusive = true, .is_server_named = true};
        topology_queue_declare(&c->call, &c->session, d, amqp10_answered);
        return false;
    }
    r->error = c->answer;
    r->is_dynamic = c->answer.code == 0;
    r->address.key_len = (uint8_t)strlen(c->dynamic_name);
    memcpy(r->address.key, c->dynamic_name, r->address.key_len);
    return r->is_dynamic;
}

static bool find_node(struct request *r)
{
    struct session *session = &r->session->client->session;
    const struct span exchange = amqp10_exchange_of(&r->address), key = amqp10_key_of(&r->address);
    if (r->is_consumer) {
        return session_require(session, ACCESS_READ, "queue", key, &r->error) &&
               (r->queue = topology_queue_find(session, key, &r->error)) != NULL;
    }
    if (!session_require(session, ACCESS_WRITE, "exchange",
                         exchange.len > 0 ? exchange : span_str("amq.default"), &r->error)) {
        return false;
    }
    struct broker_vhost *v = session_vhost(session);
    if (exchange.len > 0 ? broker_exchange_find(v, exchange) != NULL : broker_queue_find(v, key) != NULL) {
        return true;
    }
    return session_refuse(&r->error, 404, "no %s '%.*s' in vhost '%.*s'",
                          exchange.len > 0 ? "exchange" : "queue",
                          SPAN_TEXT(exchange.len > 0 ? exchange : key), SPAN_TEXT(session->vhost_name));
}

// Only a log applies filters, and only those that are applied are echoed.
static bool start_consumer(struct amqp10_link *l, struct request *r)
{
    l->is_log = queue_type_traits(r->queue->type)->is_log;
    if (!l->is_log && span_equal(r->terminus.fields[SOURCE_DISTRIBUTION].bytes, span_str("copy"))) {
        return refuse(r, AMQP10_NOT_IMPLEMENTED, "only a stream has the distribution mode copy");
    }
    struct buf arguments = {0}, filters = {0};
    if (l->is_log && r->terminus.fields[SOURCE_FILTER].count > 0) {
        amqp10_filtering_start(l, &r->terminus.fields[SOURCE_FILTER]);
        amqp10_filters_read(&r->terminus.fields[SOURCE_FILTER], l->filter, &arguments, &filters);
    }
    amqp10_link_properties_read(&r->attach->fields[ATTACH_PROPERTIES], &arguments);
    const bool is_started = amqp10_consume_start(l, r->queue, r->attach->fields[ATTACH_NAME].bytes,
                                                 buf_span(&arguments), &r->error);
    if (is_started) {
        l->mode = l->mode == AMQP10_MIXED ? AMQP10_UNSETTLED : l->mode;
        write_answer(l, r, false, buf_span(&filters));
        amqp10_link_charge(l);
    }
    buf_deinit(&arguments);
    buf_deinit(&filters);
    return is_started;
}

bool amqp10_on_attach(struct amqp10_session *s, const struct amqp10_composite *attach)
{
    struct amqp10_client *c = s->client;
    if (amqp10_uint(attach, ATTACH_HANDLE) >= AMQP10_LINKS_MAX) {
        amqp10_close(c, AMQP10_FRAMING_ERROR, "the handle is above handle-max");
        return true;
    }
    if (map_get(&s->links, amqp10_uint(attach, ATTACH_HANDLE))) {
        amqp10_session_fail(s, "amqp:session:handle-in-use", "another link has this handle");
        return true;
    }
    if (c->abandoned_count >= ABANDONED_MAX) {
        return false;  // Each has left commands for its queue, which the client has not waited for.
    }
    struct request r = {
        .session = s, .attach = attach, .is_consumer = amqp10_uint(attach, ATTACH_IS_RECEIVER)};
    const bool is_found = check_fields(&r) && check_address(&r) &&
                          (!amqp10_uint(&r.terminus, TERMINUS_DYNAMIC) || declare_dynamic(&r)) &&
                          (r.is_anonymous || find_node(&r));
    if (!is_found && r.error.code == 404 && !c->is_answered) {
        topology_read_barrier(&c->call, &c->session, amqp10_answered);
    }
    if (topology_is_waiting(&c->call)) {
        return false;
    }
    struct amqp10_link *l = link_create(&r);
    if (!is_found || (r.is_consumer && !start_consumer(l, &r))) {
        write_answer(l, &r, true, span_of(NULL, 0));
        if (r.condition) {
            amqp10_link_fail(l, r.condition, r.error.text);
        } else {
            amqp10_link_refuse(l, &r.error);
        }
    } else if (!r.is_consumer) {
        write_answer(l, &r, false, span_of(NULL, 0));
        amqp10_publish_start(l);
        amqp10_link_answer(l);
    }
    return true;
}
