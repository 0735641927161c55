// SPDX-License-Identifier: Apache-2.0
// Deleting a queue or an exchange takes more with it: its bindings, an auto-delete exchange that has no other
// binding, and the topic permissions on an exchange. A restore lets only the bindings go.
//
// An auto-delete exchange is held by a binding to itself until its destinations are back. If the backup has
// no binding for it, it keeps those that it has now. Topic permissions are written again.
#include "node/base/escape.h"
#include "node/broker/routing/exchange_hold.h"
#include "node/mgmt/definitions/definitions.h"
#include "node/mgmt/fields.h"
#include "node/tools/ctl/plan_rows.h"
#include "node/tools/ctl/restore_plan.h"
#include <stdio.h>

// Gives what identifies the queue or exchange that a field of the entry names.
static json_t *named_by(json_t *entry, const char *field)
{
    char flag[32];
    snprintf(flag, sizeof(flag), "%s_is_base64", field);
    return json_pack("{s:O*, s:O*, s:O*}", "vhost", json_object_get(entry, "vhost"), "name",
                     json_object_get(entry, field), "name_is_base64", json_object_get(entry, flag));
}

static json_t *find(json_t *by_key, json_t *entry, const char *field)
{
    if (json_object_size(by_key) == 0) {
        return NULL;
    }
    json_t *name = named_by(entry, field), *found = restore_get(by_key, name);
    json_decref(name);
    return found;
}

static void add_source(json_t *sources, json_t *binding)
{
    json_t *name = named_by(binding, "source");
    restore_put(sources, name, name);
}

static bool is_hold(json_t *binding)
{
    return json_object_get(json_object_get(binding, "arguments"), EXCHANGE_HOLD_ARGUMENT) != NULL;
}

static bool leads_to_queue(json_t *binding)
{
    return strcmp(text_at(binding, "destination_type"), "queue") == 0;
}

static bool loses_an_end(const struct restore_plan *p, json_t *binding)
{
    return find(p->replaced_exchanges, binding, "source") ||
           find(leads_to_queue(binding) ? p->replaced_queues : p->replaced_exchanges, binding, "destination");
}

// Gives the sources of the bindings other than holds. With a plan, only bindings that it leaves alone count.
static json_t *sources_of(json_t *bindings, const struct restore_plan *p)
{
    json_t *sources = json_object();
    for (size_t i = 0; i < json_array_size(bindings); i++) {
        json_t *b = json_array_get(bindings, i);
        if (!is_hold(b) && !(p && loses_an_end(p, b))) {
            add_source(sources, b);
        }
    }
    return sources;
}

// It has the key and the arguments of a binding that the exchange has accepted.
static json_t *hold_like(json_t *binding)
{
    json_t *hold = json_deep_copy(binding);
    json_object_del(hold, ENTRY_EXACT_ARGUMENTS);
    json_object_set_new(json_object_get(hold, "arguments"), EXCHANGE_HOLD_ARGUMENT, json_true());
    json_object_update_new(hold, json_pack("{s:s, s:O, s:b}", "destination_type", "exchange", "destination",
                                           json_object_get(binding, "source"), "destination_is_base64",
                                           json_is_true(json_object_get(binding, "source_is_base64"))));
    return hold;
}

static void plan_present_bindings(struct restore_plan *p, json_t *saved, json_t *present)
{
    json_t *bindings = json_object_get(present, "bindings"), *in_backup = restore_index(saved);
    json_t *exchanges = restore_index(json_object_get(present, "exchanges")), *held = json_object();
    json_t *bound_throughout = sources_of(bindings, p), *bound_by_backup = sources_of(saved, NULL);
    for (size_t i = 0; i < json_array_size(bindings); i++) {
        json_t *b = json_array_get(bindings, i);
        p->has_holds |= is_hold(b);
        if (!loses_an_end(p, b)) {
            continue;
        }
        const bool needs_hold = json_is_true(json_object_get(find(exchanges, b, "source"), "auto_delete")) &&
                                !find(p->replaced_exchanges, b, "source") &&
                                !find(bound_throughout, b, "source");
        if (needs_hold && !find(held, b, "source")) {
            add_source(held, b);
            json_array_append_new(json_object_get(p->holds, "bindings"), hold_like(b));
            p->has_holds = true;
        }
        if (restore_get(in_backup, b)) {
            restore_plan_rewrite(p, "bindings", b);
        } else if (needs_hold && !find(bound_by_backup, b, "source")) {
            restore_plan_rewrite(p, "bindings", b);
            plan_rows_add_object(p->losses, "bindings", b, "keep",
                                 "its auto-delete exchange would go with it");
        } else {
            plan_rows_add_object(p->losses, "bindings", b, "delete",
                                 "it is not in the backup, and one of its ends is replaced");
        }
    }
    json_decref(in_backup);
    json_decref(exchanges);
    json_decref(held);
    json_decref(bound_throughout);
    json_decref(bound_by_backup);
}

static void plan_topic_permissions(struct restore_plan *p, json_t *present)
{
    json_t *written = restore_index(json_object_get(p->document, "topic_permissions"));
    for (size_t i = 0; i < json_array_size(present); i++) {
        json_t *permission = json_array_get(present, i);
        if (find(p->replaced_exchanges, permission, "exchange") && !restore_get(written, permission)) {
            restore_plan_rewrite(p, "topic_permissions", permission);
        }
    }
    json_decref(written);
}

// An export leaves out exclusive queues, whose bindings a replaced exchange takes with it too.
static json_t *list_exclusive_bindings(struct restore_plan *p, json_t *exchange)
{
    json_t *request = backup_request(p->target, "list_bindings", exchange);
    json_object_set_new(
        request, "columns",
        json_pack("[s, s, s, s]", "source_name", "destination_name", "destination_kind", "routing_key"));
    json_t *answer = backup_ask(p->target, request), *rows = json_object_get(answer, "rows");
    if (!answer_is_ok(answer)) {
        return answer;
    }
    for (size_t i = 0; i < json_array_size(rows); i++) {
        json_t *row = json_array_get(rows, i);
        json_t *b =
            json_pack("{s:O, s:O, s:O, s:O, s:O}", "vhost", json_object_get(exchange, "vhost"), "source",
                      json_array_get(row, 0), "destination", json_array_get(row, 1), "destination_type",
                      json_array_get(row, 2), "routing_key", json_array_get(row, 3));
        if (leads_to_queue(b) && find(p->replaced_exchanges, b, "source") &&
            !find(p->existing, b, "destination")) {
            plan_rows_add_object(p->losses, "bindings", b, "delete",
                                 "the queue is exclusive, and the exchange is replaced");
        }
        json_decref(b);
    }
    json_decref(answer);
    return NULL;
}

json_t *restore_plan_bindings(struct restore_plan *p, json_t *saved, json_t *present)
{
    json_t *existing = restore_index(json_object_get(present, "bindings"));
    for (size_t i = 0; i < json_array_size(saved); i++) {
        json_t *b = json_array_get(saved, i);
        if (!is_hold(b) && !restore_get(existing, b)) {
            json_array_append(json_object_get(p->document, "bindings"), b);
        }
    }
    json_decref(existing);
    if (!p->overwrites) {
        return NULL;
    }
    plan_present_bindings(p, saved, present);
    plan_topic_permissions(p, json_object_get(present, "topic_permissions"));
    json_t *vhosts = json_object(), *error = NULL, *exchanges = p->replaced_exchanges;
    for (void *it = json_object_iter(exchanges); it && !error; it = json_object_iter_next(exchanges, it)) {
        json_t *x = json_object_iter_value(it);
        if (!json_object_get(vhosts, text_at(x, "vhost"))) {
            json_object_set_new(vhosts, text_at(x, "vhost"), json_true());
            error = list_exclusive_bindings(p, x);
        }
    }
    json_decref(vhosts);
    return error;
}

static bool release(struct target *t, json_t *hold)
{
    json_t *request = backup_request(t, "restore_delete", hold);
    json_object_update_new(request, json_pack("{s:[s], s:O}", "args", "binding", "binding", hold));
    json_t *answer = backup_ask(t, request);
    const bool is_released = answer_is_ok(answer);
    json_decref(answer);
    return is_released;
}

json_t *restore_release_holds(struct restore_plan *p, struct buf *warning)
{
    json_t *answer = backup_ask_definitions(p->target);
    if (!answer_is_ok(answer)) {
        return answer;
    }
    json_t *bindings = json_object_get(json_object_get(answer, "object"), "bindings"),
           *bound = sources_of(bindings, NULL);
    for (size_t i = 0; i < json_array_size(bindings); i++) {
        json_t *b = json_array_get(bindings, i);
        if (is_hold(b) && !(find(bound, b, "source") && release(p->target, b))) {
            buf_printf(warning,
                       "the auto-delete exchange '%s' in vhost '%s' stays bound to itself, so that it is not "
                       "deleted\n",
                       escape_name(span_str(text_at(b, "source"))).text,
                       escape_name(span_str(text_at(b, "vhost"))).text);
        }
    }
    json_decref(bound);
    json_decref(answer);
    return NULL;
}
