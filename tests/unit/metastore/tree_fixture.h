// SPDX-License-Identifier: Apache-2.0
// A tree in memory for each test, checked as a whole at its end.
#pragma once
#include "meta_fixture.h"

static struct bench b;

static void setup(void)
{
    bench_open(&b, kv_mem_create());
}

static void teardown(void)
{
    ck_assert_int_eq(tree_check(&b.tree), RC_OK);
    ck_assert_int_eq(tree_commit(&b.tree), RC_OK);
    ck_assert_int_eq(tree_verify(&b.tree), RC_OK);
    bench_close(&b);
}

static struct tree_node_info info_of(const char *path)
{
    struct tree_node_info info = {0};
    const struct meta_path p = path_text(path);
    ck_assert(tree_get(&b.tree, &p, &info));
    return info;
}
