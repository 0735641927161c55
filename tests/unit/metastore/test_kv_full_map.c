// SPDX-License-Identifier: Apache-2.0
// A full memory map is a shortage.
// links: metastore node/base
#include "kv_fixture.h"
#include "node/base/host_trouble.h"
#include "tests/unit/suite.h"
#include <pthread.h>

static uint8_t larger_than_map[5 << 20];

static void open_with_small_map(void)
{
    dir = temp_dir();
    ck_assert_int_eq(kv_lmdb_create(dir, 1 << 20, &kv), RC_OK);
}

START_TEST(a_full_map_grows_and_keeps_the_open_transaction)
{
    enum { ROWS = 3000 };
    open_with_small_map();
    struct kv_txn *t = begin(true);
    struct span key, value;
    for (uint32_t i = 0; i < ROWS; i++) {
        put(t, "removed", "");
        ck_assert_int_eq(kv_next(t, KV_NODE, span_str(""), false, &key, &value), RC_OK);
        ck_assert_int_eq(kv_put(t, KV_KW, span_of(&i, sizeof(i)), span_of(larger_than_map, i)), RC_OK);
        if (i % 500 == 499) {
            ck_assert_int_eq(kv_commit(t), RC_OK);
            t = begin(true);
        }
        ck_assert_int_eq(kv_remove(t, KV_NODE, span_str("removed")), RC_OK);
    }
    ck_assert_int_eq(kv_commit(t), RC_OK);
    ck_assert_int_eq(kv_publish(kv), RC_OK);
    kv_close(kv);
    ck_assert_int_eq(kv_lmdb_open(dir, 1 << 20, &kv), RC_OK);  // The map is full at once.
    t = begin(true);
    for (uint32_t i = 0; i < ROWS; i++) {
        ck_assert_int_eq(kv_get(t, KV_KW, span_of(&i, sizeof(i)), &value), RC_OK);
        ck_assert_uint_eq(value.len, i);
        ck_assert_int_eq(i % 2 ? kv_remove(t, KV_KW, span_of(&i, sizeof(i))) : RC_OK, RC_OK);
    }
    ck_assert_int_eq(kv_get(t, KV_NODE, span_str("removed"), &value), RC_NOT_FOUND);
    ck_assert_int_eq(kv_commit(t), RC_OK);
    close_back();
}
END_TEST

static void *overfill_map(void *result)
{
    struct kv_txn *t = begin(true);
    *(enum rc *)result = kv_put(t, KV_NODE, span_str("k"), span_of(larger_than_map, sizeof(larger_than_map)));
    kv_abort(t);
    return NULL;
}

START_TEST(a_full_map_waits_for_its_readers_and_is_not_taken_for_a_full_disk)
{
    open_with_small_map();
    struct kv_txn *t = begin(true);
    put(t, "k", "old");
    ck_assert_int_eq(kv_commit(t), RC_OK);
    t = begin(false);
    pthread_t writer;
    enum rc rc;
    pthread_create(&writer, NULL, overfill_map, &rc);
    struct host_trouble trouble;
    while (!host_trouble_find(RC_EXHAUSTED, &trouble)) {
        usleep(1000);
    }
    ck_assert(strstr(trouble.text, "map is full"));
    ck_assert(!kv_lmdb_is_short());
    ck_assert_str_eq(get(t, "k"), "old");
    if (_i) {
        kv_lmdb_stop_waiting();
        pthread_join(writer, NULL);
        kv_abort(t);
    } else {
        kv_abort(t);
        pthread_join(writer, NULL);
    }
    ck_assert_int_eq(rc, _i ? RC_FULL : RC_OK);
    close_back();
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("full map");
    tcase_set_timeout(t, 120);
    tcase_add_test(t, a_full_map_grows_and_keeps_the_open_transaction);
    tcase_add_loop_test(t, a_full_map_waits_for_its_readers_and_is_not_taken_for_a_full_disk, 0, 2);
    return suite_run("kv_full_map", t);
}
