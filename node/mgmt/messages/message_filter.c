// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/messages/message_filter.h"
#include "node/base/base64.h"
#include "node/base/feature.h"
#include "node/base/reply_code.h"
#include "node/broker/policies/level_hold.h"
#include "node/mgmt/listed_name.h"
#include "node/mgmt/parse.h"
#include "node/queue/group_key.h"
#include "proto/amqp09/table.h"
#include <stdlib.h>

enum { DIGITS_MAX = 18 };

const char *message_state_name(enum queue_message_state state)
{
    static const char *const names[QUEUE_MESSAGE_STATES] = {"ready", "unacknowledged", "delayed",
                                                            "dead_letter"};
    return names[state];
}

int message_id_compare(const void *a, const void *b)
{
    const uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

static bool refuse(struct mgmt_request *r, const char *name, const char *expected)
{
    mgmt_fail(r, RC_INVALID, EXIT_USAGE, "Error (argument validation): %s must be %s, not '%.200s'", name,
              expected, request_option(r, name, ""));
    return false;
}

// Returns the end of the number, or NULL if there is none.
static const char *read_number(const char *text, uint64_t *value)
{
    const size_t digits = strspn(text, "0123456789");
    *value = strtoull(text, NULL, 10);
    return digits > 0 && digits <= DIGITS_MAX ? text + digits : NULL;
}

bool request_number(struct mgmt_request *r, const char *name, uint64_t least, uint64_t *value)
{
    const char *text = request_option(r, name, NULL);
    if (text && (!mgmt_parse_number(text, INT64_MAX, value) || *value < least)) {
        return refuse(r, name, least > 0 ? "a positive whole number" : "a whole number");
    }
    return true;
}

const struct broker_queue *request_readable_queue(struct mgmt_request *r)
{
    const struct broker_queue *q = listed_queue(request_vhost(r), request_name(r, 0));
    q = request_require(r, ACCESS_READ, "queue", q ? q->name : request_name(r, 0)) ? request_queue(r) : NULL;
    struct broker_result refusal;
    if (q && queue_type_traits(q->type)->has_driver) {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "'%s' is a %s; read it with a consumer", request_arg(r, 0),
                  queue_type_name(q->type));
    } else if (q && broker_queue_refuses(r->mgmt->broker, q, 0, &refusal) &&
               (refusal.code == REPLY_NOT_FOUND ||
                request_user(r).len > 0)) {  // An operator may see an exclusive queue.
        mgmt_fail(r, refusal.code == REPLY_NOT_FOUND ? RC_NOT_CONNECTED : RC_CONFLICT, EXIT_UNAVAILABLE, "%s",
                  refusal.text);
    } else {
        return q;
    }
    return NULL;
}

bool request_has_groups(struct mgmt_request *r)
{
    if (feature_is_enabled(FEATURE_MESSAGE_GROUPS, broker_level(r->mgmt->broker))) {
        return true;
    }
    struct buf why = {0};
    broker_feature_explain(r->mgmt->broker, FEATURE_MESSAGE_GROUPS, &why);
    mgmt_fail(r, RC_UNSUPPORTED, EXIT_UNAVAILABLE, "%.*s", SPAN_TEXT(why));
    buf_deinit(&why);
    return false;
}

static bool read_ids(struct message_filter *f, struct mgmt_request *r)
{
    const char *text = request_option(r, "ids", NULL);
    while (text) {
        uint64_t id;
        const char *end = read_number(text, &id);
        if (!end || (*end != ',' && *end != '\0')) {
            buf_deinit(&f->ids);
            return refuse(r, "ids", "message ids separated by commas");
        }
        buf_u64(&f->ids, id);
        text = *end == ',' ? end + 1 : NULL;
    }
    if (f->ids.len > 0) {
        qsort(f->ids.ptr, f->ids.len / sizeof(uint64_t), sizeof(uint64_t), message_id_compare);
    }
    return true;
}

static bool read_state(struct message_filter *f, struct mgmt_request *r)
{
    const char *name = request_option(r, "state", NULL);
    for (int state = 0; name && state < QUEUE_MESSAGE_STATES; state++) {
        if (strcmp(name, message_state_name((enum queue_message_state)state)) == 0 &&
            f->states >> state & 1) {
            f->states = 1u << state;
            return true;
        }
    }
    return !name || refuse(r, "state",
                           f->states >> QUEUE_IS_UNACKED & 1 ? "ready, unacknowledged, delayed or dead_letter"
                                                             : "ready or delayed");
}

json_t *group_key_json(struct span key)
{
    return key.len > 0 && memchr(key.ptr, '\0', key.len) ? json_base64(key) : json_span(key);
}

static bool is_listed_as(struct span key, const char *text)
{
    json_t *listed = group_key_json(key);
    const bool is_same = span_equal(json_bytes(listed), span_str(text));
    json_decref(listed);
    return is_same;
}

static uint64_t decoded_fingerprint(const char *text)
{
    struct buf key = {0};
    const bool is_key = base64_decode(span_str(text), &key) && is_listed_as(buf_span(&key), text);
    const uint64_t fingerprint = is_key ? group_key_fingerprint(buf_span(&key)) : 0;
    buf_deinit(&key);
    return fingerprint;
}

bool message_filter_init(struct message_filter *f, struct mgmt_request *r, unsigned states)
{
    *f = (struct message_filter){.header = request_option(r, "header", NULL),
                                 .routing_key = request_option(r, "routing-key", NULL),
                                 .group = request_option(r, "group", NULL),
                                 .states = states,
                                 .limit = INT64_MAX};
    const size_t name_len = f->header ? strcspn(f->header, "=") : 1;
    if (name_len == 0 || name_len > UINT8_MAX) {
        return refuse(r, "header", "NAME or NAME=VALUE, with a name of 1 to 255 bytes");
    }
    if (f->routing_key && strlen(f->routing_key) > UINT8_MAX) {
        return refuse(r, "routing-key", "at most 255 bytes");
    }
    f->fingerprint = f->group ? group_key_fingerprint(span_str(f->group)) : 0;
    f->decoded_fingerprint = f->group ? decoded_fingerprint(f->group) : 0;
    f->is_selective = f->header || f->routing_key || f->group || request_option(r, "ids", NULL) ||
                      request_option(r, "state", NULL);
    return read_state(f, r) && request_number(r, "after", 0, &f->after) &&
           request_number(r, "limit", 1, &f->limit) && read_ids(f, r);
}

void message_filter_deinit(struct message_filter *f)
{
    buf_deinit(&f->ids);
}

bool message_filter_has_id(const struct message_filter *f, uint64_t id)
{
    return f->ids.len == 0 ||
           bsearch(&id, f->ids.ptr, f->ids.len / sizeof(id), sizeof(id), message_id_compare);
}

// Numbers and booleans are compared as they are printed. A table or an array equals no text.
static bool value_is(const struct table_value *value, struct span text)
{
    if (value->type == TABLE_STRING || value->type == TABLE_BINARY) {
        return span_equal(value->bytes, text);
    }
    if (value->type == TABLE_TABLE || value->type == TABLE_ARRAY) {
        return false;
    }
    struct buf printed = {0};
    table_value_print(value, &printed);
    const size_t quote = printed.len >= 2 && printed.ptr[0] == '\'';
    const bool is_equal = span_equal(span_of(printed.ptr + quote, printed.len - 2 * quote), text);
    buf_deinit(&printed);
    return is_equal;
}

static bool has_header(const char *wanted, struct span properties)
{
    const size_t name_len = strcspn(wanted, "=");
    struct table_value value;
    return table_find_span(message_headers_of(properties), span_of(wanted, name_len), &value) &&
           (wanted[name_len] == '\0' || value_is(&value, span_str(wanted + name_len + 1)));
}

// The scan has compared the fingerprints. Two keys may share one, and the other's messages must stay.
static bool has_group_key(const struct message_filter *f, const struct stored_message *m)
{
    struct buf key = {0};
    const bool is_found =
        group_key_recover(m, f->fingerprint, &key) || group_key_recover(m, f->decoded_fingerprint, &key);
    const bool is_same = is_found && is_listed_as(buf_span(&key), f->group);
    buf_deinit(&key);
    return is_same;
}

bool message_filter_matches(const struct message_filter *f, const struct stored_message *m)
{
    return (!f->routing_key || span_equal(m->routing_keys[0], span_str(f->routing_key))) &&
           (!f->header || has_header(f->header, m->header)) && (!f->group || has_group_key(f, m));
}
