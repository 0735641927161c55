// SPDX-License-Identifier: Apache-2.0
#include "node/tools/migrate/queues/repeats.h"
#include "node/base/base64.h"
#include "node/base/crc32c.h"
#include "node/base/minmax.h"
#include "node/mgmt/fields.h"
#include "node/mgmt/json.h"
#include "node/tools/ctl/plan_rows.h"
#include "node/tools/migrate/source.h"

enum {
    COMPARED_BYTES = 4096,
    // A page that is cut short ends at a whole UTF-8 character, so a few more bytes are asked for.
    REQUESTED_BYTES = COMPARED_BYTES + 4,
    // Publishers may have added messages behind those of the earlier run.
    NEWEST_COUNT = 10 * SOURCE_PREFETCH,
    OLDEST_COUNT = SOURCE_PREFETCH,
};

static uint64_t key_of(struct span start, uint64_t body_bytes)
{
    return body_bytes << 32 | crc32c(0, start.ptr, min_u64(start.len, COMPARED_BYTES));
}

uint64_t repeats_key(struct span body)
{
    return key_of(body, body.len);
}

static void add_message(struct repeats *r, json_t *message)
{
    struct span start = json_bytes(json_object_get(message, "payload"));
    struct buf decoded = {0};
    if (strcmp(text_at(message, "payload_encoding"), "base64") == 0 && base64_decode(start, &decoded)) {
        start = buf_span(&decoded);
    }
    map_put(&r->bodies, key_of(start, count_or(message, "payload_bytes", 0)), r);
    buf_deinit(&decoded);
}

// Both verbs answer in pages. The "next" of one page is the option `position` of the following request.
static json_t *load_pages(struct repeats *r, struct migration *m, json_t *queue, const char *verb,
                          const char *position, size_t count)
{
    for (json_int_t next = 0; count > 0;) {
        json_t *options = json_pack("{s:s, s:o, s:o, s:o*}", "vhost", text_at(queue, "vhost"), "limit",
                                    json_sprintf("%zu", (size_t)min_u64(count, SOURCE_PREFETCH)), "truncate",
                                    json_sprintf("%d", REQUESTED_BYTES), position,
                                    next > 0 ? json_sprintf("%lld", next) : NULL);
        json_t *answer = migration_ask(m, verb, json_pack("[s]", text_at(queue, "name")), options, NULL);
        if (!answer_is_ok(answer)) {
            return answer;
        }
        json_t *page = json_object_get(answer, "object"), *messages = json_object_get(page, "messages");
        for (size_t i = 0; i < json_array_size(messages); i++) {
            add_message(r, json_array_get(messages, i));
        }
        next = number_or(page, "next", 0);
        count -= next > 0 ? min_u64(count, json_array_size(messages)) : count;
        json_decref(answer);
    }
    return NULL;
}

json_t *repeats_load(struct repeats *r, struct migration *m, json_t *queue)
{
    r->is_active = true;
    map_init_u64(&r->bodies);
    json_t *error = load_pages(r, m, queue, "tail_messages", "before", NEWEST_COUNT);
    return error ? error : load_pages(r, m, queue, "browse", "after", OLDEST_COUNT);
}

void repeats_deinit(struct repeats *r)
{
    if (r->is_active) {
        map_deinit(&r->bodies);
    }
}

bool repeats_include(const struct repeats *r, uint64_t key)
{
    return r->is_active && map_get(&r->bodies, key) != NULL;
}
