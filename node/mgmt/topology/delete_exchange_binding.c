// SPDX-License-Identifier: Apache-2.0
// Deleting exchanges and bindings. Unlike their AMQP methods, these fail for an object that does not exist.
#include "node/broker/exchanges.h"
#include "node/mgmt/operation.h"
#include "node/mgmt/topology/binding_key.h"

static void delete_exchange(struct mgmt_request *r)
{
    struct broker_vhost *v = request_vhost(r);
    const struct span name = span_str(request_arg(r, 0));
    if (broker_exchange_find(v, name)) {
        broker_exchange_delete(r->mgmt->broker, v, request_user(r), name, request_flag(r, "if-unused"),
                               mgmt_broker_done, r);
    } else {
        mgmt_fail(r, RC_NOT_FOUND, EXIT_DATAERR, "there is no exchange '%s'", request_arg(r, 0));
    }
}

struct search {
    struct broker_bind unbind;
    struct span wanted_key;
    bool is_found;
};

static void match_binding(void *ctx, const struct broker_binding *b)
{
    struct search *s = ctx;
    if (s->is_found || b->to_queue != s->unbind.to_queue || !span_equal(b->source, s->unbind.source) ||
        !span_equal(b->destination, s->unbind.destination)) {
        return;
    }
    struct buf key = {0};
    binding_key_put(&key, b->key, b->arguments);
    s->is_found = span_equal(buf_span(&key), s->wanted_key);
    s->unbind.key = b->key;
    s->unbind.arguments = b->arguments;
    buf_deinit(&key);
}

static void delete_binding(struct mgmt_request *r)
{
    const char *kind = request_arg(r, 1);
    if (strcmp(kind, "queue") != 0 && strcmp(kind, "exchange") != 0) {
        mgmt_fail(r, RC_INVALID, EXIT_USAGE,
                  "Error (argument validation): a destination is a queue or an exchange");
        return;
    }
    struct search s = {.unbind = {.source = span_str(request_arg(r, 0)),
                                  .to_queue = kind[0] == 'q',
                                  .destination = span_str(request_arg(r, 2)),
                                  .is_unbind = true},
                       .wanted_key = span_str(request_arg(r, 3))};
    struct broker_vhost *v = request_vhost(r);
    broker_binding_each(v, match_binding, &s);
    if (s.is_found) {
        broker_bind(r->mgmt->broker, v, request_user(r), &s.unbind, mgmt_broker_done, r);
    } else {
        mgmt_fail(r, RC_NOT_FOUND, EXIT_DATAERR, "there is no such binding");
    }
}

static const struct mgmt_op ops[] = {
    {.name = "delete_exchange",
     .run = delete_exchange,
     .usage = "EXCHANGE [-u|--if-unused]",
     .help = "Deletes an exchange with its bindings.",
     .banner = "Deleting exchange '{0}' on vhost '{vhost}' ...",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_IN_VHOST | MGMT_WRITES_METADATA},
    {.name = "delete_binding",
     .run = delete_binding,
     .usage = "SOURCE queue|exchange DESTINATION KEY",
     .help = "Deletes a binding. KEY is its properties_key column in list_bindings.",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_IN_VHOST | MGMT_WRITES_METADATA},
};
MGMT_SUBJECT(mgmt_unbind_ops, "Exchanges", ops);
