// SPDX-License-Identifier: Apache-2.0
// One store, for the tests of the kv seam.
#pragma once
#include "meta_fixture.h"

static char *dir;
static struct kv *kv;

static inline void open_back(int back)
{
    dir = temp_dir();
    kv = back_create(back, dir);
}

static inline void close_back(void)
{
    kv_close(kv);
    temp_remove(dir);
}

static inline struct kv_txn *begin(bool is_write)
{
    struct kv_txn *t;
    ck_assert_int_eq(kv_begin(kv, is_write, &t), RC_OK);
    return t;
}

static inline void put(struct kv_txn *t, const char *key, const char *value)
{
    ck_assert_int_eq(kv_put(t, KV_NODE, span_str(key), span_str(value)), RC_OK);
}

static inline const char *get(struct kv_txn *t, const char *key)
{
    static char text[256];
    struct span v;
    const enum rc rc = kv_get(t, KV_NODE, span_str(key), &v);
    if (rc == RC_NOT_FOUND) {
        return NULL;
    }
    ck_assert_int_eq(rc, RC_OK);
    snprintf(text, sizeof(text), "%.*s", (int)v.len, (const char *)v.ptr);
    return text;
}
