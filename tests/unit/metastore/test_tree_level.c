// SPDX-License-Identifier: Apache-2.0
// links: metastore node/base proto consensus consensus/raft consensus/solo gen
// The cluster's level in the tree, and the rules that depend on it.
#include "tests/unit/suite.h"
#include "tree_fixture.h"

static void raise_to(enum cluster_level level)
{
    struct meta_command c;
    meta_command_init(&c);
    meta_raise_level(&c, level);
    ck_assert_int_eq(bench_run(&b, &c), RC_OK);
}

// CL-32: older programs apply the same entries, and wrote conditions on what they made of them.
START_TEST(versions_count_from_one_until_the_level_is_raised_which_is_for_good)
{
    bench_put(&b, "first", "1", META_IF_ANY);
    bench_put(&b, "before", "1", META_IF_ANY);
    ck_assert_uint_eq(info_of("before").version, 1);
    raise_to(CLUSTER_LEVEL_SECOND);
    raise_to(CLUSTER_LEVEL_FIRST);
    ck_assert_int_eq(tree_commit(&b.tree), RC_OK);
    tree_close(&b.tree);
    ck_assert_int_eq(tree_open(&b.tree, b.kv), RC_OK);
    bench_put(&b, "after", "1", META_IF_ANY);
    ck_assert_uint_eq(info_of("after").version, b.index);
    ck_assert_uint_eq(info_of("before").version, 1);
}
END_TEST

START_TEST(a_level_that_is_unknown_here_is_neither_proposed_nor_passed_over)
{
    struct meta_command c;
    struct buf entry = {0};
    meta_command_init(&c);
    meta_raise_level(&c, CLUSTER_LEVEL_OWN);
    entry_of(&entry, &c, (struct command_ref){0}, 1);
    entry.ptr[entry.len - 1]++;
    ck_assert_int_eq(command_validate(span_of(entry.ptr + COMMAND_HEAD_BYTES, entry.len - COMMAND_HEAD_BYTES)), RC_INVALID);
    struct bench other;
    bench_open(&other, kv_mem_create());
    tree_apply(&other.tree, 1, 1, RECORD_ENTRY, buf_span(&entry), &other.changes, &other.result);
    ck_assert_int_eq(tree_commit(&other.tree), RC_UNSUPPORTED);
    bench_close(&other);
    buf_deinit(&entry);
}
END_TEST

// Who saw a queue's record and writes it again may be behind: it was deleted, and another has its name.
START_TEST(what_is_made_anew_has_no_version_that_was_there_before)
{
    raise_to(CLUSTER_LEVEL_SECOND);
    uint64_t seen[6];
    const struct meta_path p = path_text("q");
    for (int i = 0; i < 6; i++) {
        bench_put(&b, "q", "1", META_IF_ANY);
        seen[i] = info_of("q").version;
        if (i % 2 == 1) {
            bench_delete(&b, "q", META_IF_PRESENT);
        }
    }
    bench_put(&b, "q", "1", META_IF_ABSENT);
    for (int i = 0; i < 6; i++) {
        struct meta_command c;
        meta_command_init(&c);
        meta_put(&c, &p, span_str("late"), META_IF_VERSION, seen[i]);
        ck_assert_int_eq(bench_run(&b, &c), RC_CONFLICT);
    }
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("level");
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, versions_count_from_one_until_the_level_is_raised_which_is_for_good);
    tcase_add_test(t, a_level_that_is_unknown_here_is_neither_proposed_nor_passed_over);
    tcase_add_test(t, what_is_made_anew_has_no_version_that_was_there_before);
    return suite_run("tree level", t);
}
