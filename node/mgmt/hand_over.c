// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/hand_over.h"
#include "node/base/mem.h"
#include "node/mgmt/walk.h"
#include <stdlib.h>

// json_deep_copy of jansson 2.14 cuts a key at a zero byte, and keys may be users' names for things.
static json_t *copy_of(json_t *value)
{
    if (json_is_array(value)) {
        json_t *array = json_array();
        for (size_t i = 0; i < json_array_size(value); i++) {
            json_array_append_new(array, copy_of(json_array_get(value, i)));
        }
        return array;
    }
    if (json_is_object(value)) {
        json_t *object = json_object();
        for (void *at = json_object_iter(value); at; at = json_object_iter_next(value, at)) {
            json_object_setn_new_nocheck(object, json_object_iter_key(at), json_object_iter_key_len(at),
                                         copy_of(json_object_iter_value(at)));
        }
        return object;
    }
    return json_copy(value);
}

struct deferred {
    json_t *answer;
    hand_over_fn *send;
    void *ctx;
};

static void send_deferred(void *arg)
{
    struct deferred *d = arg;
    d->send(d->ctx, d->answer);
    free(d);
}

void mgmt_hand_over(json_t *answer, hand_over_fn *send, void *ctx)
{
    if (json_is_large(answer)) {
        struct deferred *d = mem_alloc(sizeof(*d));
        *d = (struct deferred){answer, send, ctx};
        slice_defer("a large answer", send_deferred, d);
        return;
    }
    json_t *copy = copy_of(answer);
    json_decref(answer);
    send(ctx, copy);
}
