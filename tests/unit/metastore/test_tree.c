// SPDX-License-Identifier: Apache-2.0
// links: metastore node/base proto consensus consensus/raft consensus/solo gen
// The tree: operations and conditions, keep-while and cascades (a test for each known way to get them wrong),
// deduplication, replay.
#include "tree_fixture.h"
#include <time.h>

static uint32_t rows_in(enum kv_table table)
{
    ck_assert_int_eq(tree_commit(&b.tree), RC_OK);
    struct kv_txn *t;
    ck_assert_int_eq(kv_begin(b.kv, false, &t), RC_OK);
    uint8_t last[KV_KEY_MAX];
    size_t len = 0;
    uint32_t n = 0;
    struct span k;
    struct span v;
    while (kv_next(t, table, span_of(last, len), len > 0, &k, &v) == RC_OK) {
        memcpy(last, k.ptr, k.len);
        len = k.len;
        n++;
    }
    kv_abort(t);
    return n;
}

// ---- operations -------------------------------------------------------------------------------------------

START_TEST(a_put_makes_missing_parents_and_tells_only_what_has_a_payload)
{
    ck_assert_int_eq(bench_put(&b, "a/b/c", "x", META_IF_ANY), RC_OK);
    ck_assert_str_eq(bench_changes(&b), "+a/b/c");
    ck_assert(!info_of("a").has_payload);
    ck_assert_uint_eq(info_of("a").child_count, 1);
    ck_assert_uint_eq(info_of("a/b").child_count, 1);
    ck_assert_uint_eq(info_of("a/b/c").version, 1);
}
END_TEST

START_TEST(parents_made_on_the_way_go_with_their_last_child)
{
    bench_put(&b, "a/b/c", "x", META_IF_ANY);
    bench_put(&b, "a/b/d", "x", META_IF_ANY);
    ck_assert_int_eq(bench_delete(&b, "a/b/c", META_IF_ANY), RC_OK);
    ck_assert(bench_has(&b, "a/b"));
    ck_assert_int_eq(bench_delete(&b, "a/b/d", META_IF_ANY), RC_OK);
    ck_assert_str_eq(bench_changes(&b), "-a/b/d");
    ck_assert_uint_eq(b.result.removed, 3);
    ck_assert(!bench_has(&b, "a"));
    ck_assert_uint_eq(b.tree.meta.rows, 0);
}
END_TEST

START_TEST(a_parent_that_was_given_a_payload_stays_without_children)
{
    bench_put(&b, "a/b", "x", META_IF_ANY);
    ck_assert_int_eq(bench_put(&b, "a", "now mine", META_IF_ABSENT), RC_OK);
    ck_assert_str_eq(bench_changes(&b), "+a");
    bench_delete(&b, "a/b", META_IF_ANY);
    ck_assert(info_of("a").has_payload);
    ck_assert_uint_eq(info_of("a").child_count, 0);
}
END_TEST

START_TEST(versions_rise_by_one_per_change)
{
    bench_put(&b, "a", "1", META_IF_ANY);
    bench_put(&b, "a", "2", META_IF_ANY);
    ck_assert_str_eq(bench_changes(&b), "=a");
    ck_assert_uint_eq(info_of("a").version, 2);
    ck_assert_uint_eq(info_of("a").child_version, 0);
    bench_put(&b, "a/x", "1", META_IF_ANY);
    bench_put(&b, "a/y", "1", META_IF_ANY);
    bench_put(&b, "a/y", "2", META_IF_ANY);
    bench_delete(&b, "a/x", META_IF_ANY);
    ck_assert_uint_eq(info_of("a").child_version, 3);
    ck_assert_uint_eq(info_of("a").child_count, 1);
    ck_assert_uint_eq(info_of("a").version, 2);
}
END_TEST

START_TEST(conditions_answer_as_the_header_says)
{
    ck_assert_int_eq(bench_put(&b, "q", "1", META_IF_PRESENT), RC_NOT_FOUND);
    ck_assert_int_eq(bench_put(&b, "q", "1", META_IF_VERSION), RC_NOT_FOUND);
    ck_assert(!bench_has(&b, "q"));
    ck_assert_int_eq(bench_put(&b, "q", "1", META_IF_ABSENT), RC_OK);
    ck_assert_int_eq(bench_put(&b, "q", "2", META_IF_ABSENT), RC_EXISTS);
    ck_assert_int_eq(bench_put(&b, "q", "2", META_IF_PRESENT), RC_OK);
    struct meta_command c;
    const struct meta_path p = path_text("q");
    meta_command_init(&c);
    meta_put(&c, &p, span_str("3"), META_IF_VERSION, info_of("q").version - 1);
    ck_assert_int_eq(bench_run(&b, &c), RC_CONFLICT);
    meta_put(&c, &p, span_str("3"), META_IF_VERSION, info_of("q").version);
    ck_assert_int_eq(bench_run(&b, &c), RC_OK);
    bench_put(&b, "q/child", "1", META_IF_ANY);
    ck_assert_int_eq(bench_delete(&b, "q", META_IF_NO_CHILDREN), RC_CONFLICT);
    ck_assert_int_eq(bench_delete(&b, "q/child", META_IF_NO_CHILDREN), RC_OK);
    ck_assert_int_eq(bench_delete(&b, "q", META_IF_NO_CHILDREN), RC_OK);
    ck_assert_int_eq(bench_delete(&b, "q", META_IF_PRESENT), RC_NOT_FOUND);
    ck_assert_int_eq(bench_delete(&b, "q", META_IF_ANY), RC_OK);
}
END_TEST

static enum rc put_within(const char *path, const char *counted, enum meta_if condition, uint64_t max)
{
    const struct meta_path new_node = path_text(path), parent = path_text(counted);
    struct meta_command c;
    meta_command_init(&c);
    meta_put(&c, &new_node, span_str("1"), META_IF_ABSENT, 0);
    meta_require(&c, &parent, condition, max);
    return bench_run(&b, &c);
}

START_TEST(a_put_beyond_a_bound_on_children_is_taken_back)
{
    ck_assert_int_eq(put_within("v/a/q/1", "v/a/q", META_IF_CHILDREN_MAX, 0), RC_CONFLICT);
    ck_assert_int_eq(put_within("v/a/q/1", "v/a/q", META_IF_CHILDREN_MAX, 1), RC_OK);
    ck_assert_int_eq(put_within("v/a/q/2", "v/a/q", META_IF_CHILDREN_MAX, 1), RC_CONFLICT);

    // Other folders, deeper nodes and other trees do not count towards the total.
    bench_put(&b, "v/a/q/1/deep", "1", META_IF_ANY);
    bench_put(&b, "v/b/x/1", "1", META_IF_ANY);
    bench_put(&b, "w/a/q/1", "1", META_IF_ANY);
    ck_assert_int_eq(put_within("v/c/q/1", "v/q", META_IF_TOTAL_MAX, 2), RC_OK);
    ck_assert_int_eq(put_within("v/b/q/1", "v/q", META_IF_TOTAL_MAX, 2), RC_CONFLICT);
    ck_assert_int_eq(bench_delete(&b, "v/a", META_IF_ANY), RC_OK);
    ck_assert_int_eq(put_within("v/b/q/1", "v/q", META_IF_TOTAL_MAX, 2), RC_OK);
    ck_assert_int_eq(put_within("other", "none/q", META_IF_TOTAL_MAX, 0), RC_OK);
}
END_TEST

START_TEST(a_parent_without_payload_counts_as_absent)
{
    bench_put(&b, "a/b", "1", META_IF_ANY);
    ck_assert_int_eq(bench_delete(&b, "a", META_IF_PRESENT), RC_NOT_FOUND);
    ck_assert_int_eq(bench_put(&b, "a", "1", META_IF_PRESENT), RC_NOT_FOUND);
    ck_assert_int_eq(bench_delete(&b, "a", META_IF_ANY), RC_OK);
    ck_assert_str_eq(bench_changes(&b), "-a/b");
}
END_TEST

START_TEST(one_failing_condition_takes_the_whole_command_back)
{
    bench_put(&b, "keep", "1", META_IF_ANY);
    bench_put(&b, "gone/x", "1", META_IF_ANY);
    const uint64_t rows = b.tree.meta.rows;
    const uint64_t digest = b.tree.meta.digest;
    const struct tree_meta before = b.tree.meta;
    struct meta_command c;
    meta_command_init(&c);
    const struct meta_path n = path_text("new/deep/one");
    const struct meta_path gone = path_text("gone/x");
    const struct meta_path keep = path_text("keep");
    meta_put(&c, &n, span_str("12345678"), META_IF_ANY, 0);
    meta_allocate_ids(&c, 0, 5);
    meta_keep_while(&c, &keep, false);
    meta_delete(&c, &gone, META_IF_ANY, 0);
    meta_put(&c, &keep, span_str("2"), META_IF_ANY, 0);
    meta_require(&c, &gone, META_IF_PRESENT, 0);
    ck_assert_int_eq(bench_run(&b, &c), RC_NOT_FOUND);
    ck_assert_uint_eq(b.result.failed_op, 3);
    ck_assert_str_eq(bench_changes(&b), "");
    ck_assert_uint_eq(b.tree.meta.rows, rows);
    ck_assert_uint_eq(b.tree.meta.digest, digest);
    ck_assert_uint_eq(b.tree.meta.next_id, before.next_id);
    ck_assert_uint_eq(b.tree.meta.next_number, before.next_number);
    ck_assert_uint_eq(b.tree.meta.nodes, before.nodes);
    ck_assert(bench_has(&b, "gone/x"));
    ck_assert(!bench_has(&b, "new"));
    ck_assert_uint_eq(info_of("keep").version, 1);
}
END_TEST

START_TEST(operations_of_one_command_see_each_other)
{
    struct meta_command c;
    meta_command_init(&c);
    const struct meta_path q = path_text("q");
    meta_put(&c, &q, span_str("1"), META_IF_ABSENT, 0);
    meta_require(&c, &q, META_IF_VERSION, 1);
    meta_delete(&c, &q, META_IF_PRESENT, 0);
    meta_put(&c, &q, span_str("2"), META_IF_ABSENT, 0);
    ck_assert_int_eq(bench_run(&b, &c), RC_OK);
    ck_assert_str_eq(bench_changes(&b), "+q -q +q");
    ck_assert_uint_eq(info_of("q").version, 1);
}
END_TEST

START_TEST(allocated_numbers_are_consecutive_and_never_given_twice)
{
    for (uint64_t round = 0; round < 3; round++) {
        struct meta_command c;
        meta_command_init(&c);
        const struct meta_path q = path_text("q");
        meta_put(&c, &q, span_str("....AAAAAAAABBBBBBBB"), META_IF_ANY, 0);
        meta_allocate_ids(&c, 4, 1);
        meta_allocate_ids(&c, 12, 3);
        ck_assert_int_eq(bench_run(&b, &c), RC_OK);
        const struct span payload = info_of("q").payload;
        uint64_t first;
        uint64_t second;
        memcpy(&first, payload.ptr + 4, 8);
        memcpy(&second, payload.ptr + 12, 8);
        ck_assert_uint_eq(first, META_NUMBER_FIRST + round * 4);
        ck_assert_uint_eq(second, META_NUMBER_FIRST + round * 4 + 1);
        bench_delete(&b, "q", META_IF_ANY);
    }
}
END_TEST

START_TEST(names_may_hold_any_byte_or_none)
{
    struct meta_command c;
    meta_command_init(&c);
    uint8_t long_name[META_NAME_MAX];
    memset(long_name, 0, sizeof(long_name));
    const struct meta_path p = {
        .depth = 3, .names = {span_of("\0/\xff", 3), span_of("", 0), span_of(long_name, sizeof(long_name))}};
    meta_put(&c, &p, span_str("x"), META_IF_ABSENT, 0);
    ck_assert_int_eq(bench_run(&b, &c), RC_OK);
    struct reader r = reader_of(buf_span(&b.changes));
    struct meta_change change;
    struct meta_path got;
    ck_assert_int_eq(change_next(&r, &change, &got), RC_OK);
    ck_assert_uint_eq(got.depth, 3);
    for (uint32_t i = 0; i < 3; i++) {
        ck_assert(span_equal(got.names[i], p.names[i]));
    }
    ck_assert_uint_eq(rows_in(KV_NODE), 3);
}
END_TEST

START_TEST(what_does_not_fit_marks_the_command_invalid)
{
    struct meta_command c;
    uint8_t name[META_NAME_MAX + 1] = {0};
    struct meta_path p = {.depth = 1, .names = {span_of(name, sizeof(name))}};
    meta_command_init(&c);
    meta_put(&c, &p, span_str(""), META_IF_ANY, 0);
    ck_assert(c.is_invalid);
    meta_command_deinit(&c);
    p = (struct meta_path){0};
    meta_delete(&c, &p, META_IF_ANY, 0);
    ck_assert(c.is_invalid);
    meta_command_deinit(&c);
    p = path_text("a");
    uint8_t *big = mem_zalloc(META_PAYLOAD_MAX + 1);
    meta_put(&c, &p, span_of(big, META_PAYLOAD_MAX), META_IF_ANY, 0);
    ck_assert(!c.is_invalid);
    meta_put(&c, &p, span_of(big, META_PAYLOAD_MAX + 1), META_IF_ANY, 0);
    ck_assert(c.is_invalid);
    meta_command_deinit(&c);
    free(big);
}
END_TEST

// ---- keep-while and cascades ------------------------------------------------------------------------------

START_TEST(a_node_goes_with_what_it_was_kept_for)
{
    bench_put(&b, "users/u", "1", META_IF_ANY);
    ck_assert_int_eq(bench_put_kept(&b, "perm/v/u", "users/u", false), RC_OK);
    bench_put(&b, "users/w", "1", META_IF_ANY);
    ck_assert_int_eq(bench_delete(&b, "users/u", META_IF_ANY), RC_OK);
    ck_assert_str_eq(bench_changes(&b), "-perm/v/u -users/u");
    ck_assert(!bench_has(&b, "perm"));
    ck_assert(bench_has(&b, "users/w"));
}
END_TEST

START_TEST(a_put_kept_for_something_absent_is_refused)
{
    ck_assert_int_eq(bench_put_kept(&b, "x", "nowhere", false), RC_NOT_FOUND);
    ck_assert(!bench_has(&b, "x"));
    bench_put(&b, "childless", "1", META_IF_ANY);
    ck_assert_int_eq(bench_put_kept(&b, "x", "childless", true), RC_CONFLICT);
    ck_assert(!bench_has(&b, "x"));
}
END_TEST

START_TEST(a_condition_on_itself_is_not_looked_at_when_it_is_put)
{
    ck_assert_int_eq(bench_put_kept(&b, "dir", "dir", true), RC_OK);
    bench_put(&b, "dir/x", "1", META_IF_ANY);
    bench_delete(&b, "dir/x", META_IF_ANY);
    ck_assert_str_eq(bench_changes(&b), "-dir/x -dir");
    ck_assert_uint_eq(b.tree.meta.rows, 0);
}
END_TEST

START_TEST(a_node_kept_for_children_goes_with_the_last_one)
{
    bench_put(&b, "dir", "1", META_IF_ANY);
    bench_put(&b, "dir/x", "1", META_IF_ANY);
    bench_put(&b, "dir/y", "1", META_IF_ANY);
    ck_assert_int_eq(bench_put_kept(&b, "watcher", "dir", true), RC_OK);
    bench_delete(&b, "dir/x", META_IF_ANY);
    ck_assert(bench_has(&b, "watcher"));
    bench_delete(&b, "dir/y", META_IF_ANY);
    ck_assert_str_eq(bench_changes(&b), "-watcher -dir/y");
    ck_assert(bench_has(&b, "dir"));
}
END_TEST

START_TEST(deleting_what_was_watched_for_children_takes_the_watcher)
{
    bench_put(&b, "dir/x", "1", META_IF_ANY);
    bench_put_kept(&b, "watcher", "dir", true);
    bench_delete(&b, "dir", META_IF_ANY);
    ck_assert_str_eq(bench_changes(&b), "-watcher -dir/x");
    ck_assert_uint_eq(b.tree.meta.rows, 0);
}
END_TEST

// khepri 0f69b72: reverse index entries leaked for children that went implicitly.
START_TEST(reverse_index_rows_of_implicitly_deleted_children_do_not_leak)
{
    bench_put(&b, "users/u", "1", META_IF_ANY);
    bench_put_kept(&b, "vhosts/v/perm/u", "users/u", false);
    bench_put(&b, "vhosts/v/queues/q", "1", META_IF_ANY);
    bench_put_kept(&b, "vhosts/v/bindings/x/q", "vhosts/v/queues/q", false);
    ck_assert_uint_eq(rows_in(KV_KW), 2);
    ck_assert_uint_eq(rows_in(KV_KWREV), 2);
    bench_delete(&b, "vhosts/v", META_IF_ANY);  // The watchers go as its descendants.
    ck_assert_uint_eq(rows_in(KV_KW), 0);
    ck_assert_uint_eq(rows_in(KV_KWREV), 0);
    // And the name can be used again without an old condition biting.
    bench_put(&b, "vhosts/v/perm/u", "again", META_IF_ABSENT);
    bench_delete(&b, "users/u", META_IF_ANY);
    ck_assert(bench_has(&b, "vhosts/v/perm/u"));
}
END_TEST

// khepri 1ff5e78: results omitted what went implicitly.
START_TEST(everything_that_went_is_told_children_before_parents)
{
    bench_put(&b, "q", "1", META_IF_ANY);
    bench_put(&b, "q/s/t", "1", META_IF_ANY);
    bench_put(&b, "q/s", "1", META_IF_ANY);
    bench_put_kept(&b, "b/1", "q/s/t", false);
    bench_put_kept(&b, "b/2", "b/1", false);
    bench_put(&b, "b/2/below", "1", META_IF_ANY);
    bench_put_kept(&b, "c", "b/2/below", false);
    ck_assert_int_eq(bench_delete(&b, "q", META_IF_ANY), RC_OK);
    ck_assert_str_eq(bench_changes(&b), "-c -b/2/below -b/2 -b/1 -q/s/t -q/s -q");
    ck_assert_uint_eq(b.result.removed, 8);  // And b, which had no payload.
    ck_assert_uint_eq(b.tree.meta.rows, 0);
}
END_TEST

START_TEST(a_ring_of_conditions_goes_as_a_whole)
{
    bench_put(&b, "a", "1", META_IF_ANY);
    bench_put_kept(&b, "b", "a", false);
    bench_put_kept(&b, "c", "b", false);
    bench_put_kept(&b, "a", "c", false);
    bench_delete(&b, "b", META_IF_ANY);
    ck_assert_str_eq(bench_changes(&b), "-c -b -a");
    ck_assert_uint_eq(b.tree.meta.rows, 0);
}
END_TEST

START_TEST(a_put_with_conditions_replaces_the_old_ones_one_without_keeps_them)
{
    bench_put(&b, "u", "1", META_IF_ANY);
    bench_put(&b, "w", "1", META_IF_ANY);
    bench_put_kept(&b, "x", "u", false);
    bench_put(&b, "x", "2", META_IF_ANY);
    ck_assert_uint_eq(rows_in(KV_KW), 1);
    bench_put_kept(&b, "x", "w", false);
    ck_assert_uint_eq(rows_in(KV_KW), 1);
    bench_delete(&b, "u", META_IF_ANY);
    ck_assert(bench_has(&b, "x"));
    bench_delete(&b, "w", META_IF_ANY);
    ck_assert(!bench_has(&b, "x"));
}
END_TEST

START_TEST(removed_conditions_on_itself_and_both_kinds_on_one_node_leave_no_row)
{
    bench_put(&b, "d/x", "1", META_IF_ANY);
    struct meta_command c;
    meta_command_init(&c);
    const struct meta_path n = path_text("n");
    const struct meta_path d = path_text("d");
    meta_put(&c, &n, span_str("1"), META_IF_ANY, 0);
    meta_keep_while(&c, &d, false);
    meta_keep_while(&c, &d, true);
    meta_keep_while(&c, &n, true);
    ck_assert_int_eq(bench_run(&b, &c), RC_OK);
    ck_assert_uint_eq(rows_in(KV_KW), 2);
    bench_delete(&b, "n", META_IF_ANY);
    ck_assert_uint_eq(rows_in(KV_KW) + rows_in(KV_KWREV), 0);
}
END_TEST

static double seconds(void)
{
    struct timespec t;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

// khepri f105887, f12c0bf, eda643b, 6ca53ad: cascades that cost the square of the number of siblings.
// Counted, not timed: the bytes written by a delete of n siblings under a parent with a large payload are in
// proportion to n.
START_TEST(fifty_thousand_watching_siblings_cost_in_proportion)
{
    enum { N = 50000 };
    char *large = mem_zalloc(100001);
    memset(large, 'p', 100000);
    bench_put(&b, "q", "1", META_IF_ANY);
    bench_put(&b, "x", large, META_IF_ANY);
    bench_put(&b, "x/stays", "1", META_IF_ANY);
    for (int i = 0; i < N;) {
        struct meta_command c;
        meta_command_init(&c);
        for (int k = 0; k < 1000; k++, i++) {
            char path[32];
            snprintf(path, sizeof(path), "x/b/%d", i);
            const struct meta_path p = path_text(path);
            const struct meta_path q = path_text("q");
            meta_put(&c, &p, span_str("1"), META_IF_ABSENT, 0);
            meta_keep_while(&c, &q, false);
        }
        ck_assert_int_eq(bench_run(&b, &c), RC_OK);
    }
    ck_assert_int_eq(tree_commit(&b.tree), RC_OK);
    const double start = seconds();
    ck_assert_int_eq(bench_delete(&b, "q", META_IF_ANY), RC_OK);
    const double took = seconds() - start;
    ck_assert_uint_eq(b.result.removed, N + 2);
    ck_assert_uint_lt(b.tree.dirty_bytes,
                      (uint64_t)N * 200 + 200000);  // A rewrite of x per child would be 5 GB.
    ck_assert_double_lt(took, 10.0);                // About 0.3 s; the square would take minutes.
    ck_assert_uint_eq(info_of("x").child_count, 1);
    free(large);
}
END_TEST

START_TEST(a_chain_of_fifty_thousand_conditions_is_worked_off_without_recursion)
{
    enum { N = 50000 };
    bench_put(&b, "c/0", "1", META_IF_ANY);
    for (int i = 1; i < N;) {
        struct meta_command c;
        meta_command_init(&c);
        for (int k = 0; k < 1000 && i < N; k++, i++) {
            char path[32];
            char watched[32];
            snprintf(path, sizeof(path), "c/%d", i);
            snprintf(watched, sizeof(watched), "c/%d", i - 1);
            const struct meta_path p = path_text(path);
            const struct meta_path w = path_text(watched);
            meta_put(&c, &p, span_str("1"), META_IF_ABSENT, 0);
            meta_keep_while(&c, &w, false);
        }
        ck_assert_int_eq(bench_run(&b, &c), RC_OK);
    }
    ck_assert_int_eq(bench_delete(&b, "c/0", META_IF_ANY), RC_OK);
    ck_assert_uint_eq(b.result.removed, N + 1);
    ck_assert_uint_eq(b.tree.meta.rows, 0);
}
END_TEST

// ---- deduplication and replay -----------------------------------------------------------------------------

static enum rc run_as(struct command_ref ref, const char *path, uint64_t stamp)
{
    struct meta_command c;
    struct buf payload = {0};
    meta_command_init(&c);
    const struct meta_path p = path_text(path);
    meta_put(&c, &p, span_str("1"), META_IF_ABSENT, 0);
    entry_of(&payload, &c, ref, stamp);
    const enum rc rc = bench_entry(&b, buf_span(&payload));
    buf_deinit(&payload);
    return rc;
}

START_TEST(a_retried_command_is_answered_with_its_first_result)
{
    const struct command_ref ref = {.node = 1, .session = 7, .counter = 1};
    ck_assert_int_eq(run_as(ref, "q", 1000), RC_OK);
    const uint64_t first = b.index;
    ck_assert_int_eq(run_as(ref, "q", 2000), RC_OK);  // Not RC_EXISTS.
    ck_assert(b.result.is_repeat);
    ck_assert_uint_eq(b.result.index, first);
    ck_assert_str_eq(bench_changes(&b), "");
    ck_assert_uint_eq(info_of("q").version, 1);
    const struct command_ref other = {.node = 1, .session = 7, .counter = 2};
    ck_assert_int_eq(run_as(other, "q", 3000), RC_EXISTS);
    bench_delete(&b, "q", META_IF_ANY);
    ck_assert_int_eq(run_as(other, "q", 4000), RC_EXISTS);  // A failure is remembered, too.
    ck_assert(!bench_has(&b, "q"));
}
END_TEST

START_TEST(another_session_or_node_is_not_a_repeat)
{
    ck_assert_int_eq(run_as((struct command_ref){1, 7, 1}, "a", 0), RC_OK);
    ck_assert_int_eq(run_as((struct command_ref){2, 7, 1}, "b", 0), RC_OK);
    ck_assert_int_eq(run_as((struct command_ref){1, 8, 1}, "c", 0), RC_OK);
    ck_assert(bench_has(&b, "a") && bench_has(&b, "b") && bench_has(&b, "c"));
}
END_TEST

START_TEST(references_expire_by_the_clock_of_the_commands_only)
{
    const struct command_ref ref = {.node = 1, .session = 7, .counter = 1};
    run_as(ref, "q", 1000);
    ck_assert_uint_eq(rows_in(KV_DEDUP), 2);
    run_as((struct command_ref){0}, "r", 1000 + TREE_DEDUP_MS - 1);
    run_as((struct command_ref){0}, "s", 500);  // A stamp from the past does not turn the clock back.
    ck_assert_uint_eq(b.tree.meta.clock_ms, 1000 + TREE_DEDUP_MS - 1);
    ck_assert_int_eq(run_as(ref, "q", 0), RC_OK);
    ck_assert(b.result.is_repeat);
    ck_assert_int_eq(run_as(ref, "q", 1000 + TREE_DEDUP_MS), RC_EXISTS);
    ck_assert(!b.result.is_repeat);
    ck_assert_uint_eq(rows_in(KV_DEDUP), 2);
}
END_TEST

START_TEST(many_expired_references_go_a_few_per_command)
{
    for (uint64_t i = 1; i <= 100; i++) {
        run_as((struct command_ref){1, 1, i}, "q", 1);
    }
    ck_assert_uint_eq(rows_in(KV_DEDUP), 200);
    for (uint64_t i = 1; i <= 4; i++) {
        run_as((struct command_ref){0}, "q", 1 + TREE_DEDUP_MS);
    }
    ck_assert_uint_eq(rows_in(KV_DEDUP), 0);
}
END_TEST

START_TEST(entries_at_or_below_the_applied_index_are_skipped)
{
    bench_put(&b, "q", "1", META_IF_ANY);
    const uint64_t digest = tree_digest(&b.tree);
    struct meta_command c;
    struct buf payload = {0};
    meta_command_init(&c);
    const struct meta_path p = path_text("q");
    meta_put(&c, &p, span_str("2"), META_IF_ANY, 0);
    entry_of(&payload, &c, (struct command_ref){0}, 1);
    struct tree_result result;
    tree_apply(&b.tree, b.index, 1, RECORD_ENTRY, buf_span(&payload), &b.changes, &result);
    ck_assert(!result.is_command);
    ck_assert_uint_eq(tree_digest(&b.tree), digest);
    buf_deinit(&payload);
}
END_TEST

START_TEST(bytes_that_are_no_command_change_nothing_but_the_index)
{
    bench_put(&b, "q", "1", META_IF_ANY);
    const uint64_t digest = b.tree.meta.digest;
    struct meta_command c;
    struct buf payload = {0};
    meta_command_init(&c);
    const struct meta_path p = path_text("q");
    const struct meta_path w = path_text("q/r");
    meta_put(&c, &w, span_str("22222222"), META_IF_ANY, 0);
    meta_allocate_ids(&c, 0, 1);
    meta_keep_while(&c, &p, false);
    meta_delete(&c, &p, META_IF_VERSION, 9);
    entry_of(&payload, &c, (struct command_ref){0}, 1);
    for (size_t n = 0; n < payload.len; n++) {
        ck_assert_int_ne(bench_entry(&b, span_of(payload.ptr, n)), RC_OK);
        ck_assert_uint_eq(b.tree.meta.digest, digest);
    }
    // Every flipped bit gives some answer, and never a broken tree.
    for (size_t i = 0; i < payload.len * 8; i++) {
        payload.ptr[i / 8] ^= (uint8_t)(1u << (i % 8));
        (void)bench_entry(&b, buf_span(&payload));
        payload.ptr[i / 8] ^= (uint8_t)(1u << (i % 8));
    }
    buf_deinit(&payload);
}
END_TEST

START_TEST(configuration_entries_are_kept_beside_the_applied_index)
{
    struct tree_result result;
    struct config config = {.count = 1, .members = {{.replica_id = 5, .node_id = 1, .is_voter = true}}};
    struct buf payload = {0};
    config_encode(&config, &payload);
    tree_apply(&b.tree, ++b.index, 3, RECORD_CONFIG, buf_span(&payload), &b.changes, &result);
    ck_assert(!result.is_command);
    tree_apply(&b.tree, ++b.index, 4, RECORD_NOOP, span_of(NULL, 0), &b.changes, &result);
    ck_assert_int_eq(tree_commit(&b.tree), RC_OK);
    struct tree again;
    ck_assert_int_eq(tree_open(&again, b.kv), RC_OK);
    ck_assert_uint_eq(again.meta.applied_index, 2);
    ck_assert_uint_eq(again.meta.applied_term, 4);
    ck_assert_uint_eq(again.meta.config_index, 1);
    ck_assert(span_equal(span_of(again.meta.config, again.meta.config_len), buf_span(&payload)));
    tree_close(&again);
    buf_deinit(&payload);
}
END_TEST

// ---- reading all ------------------------------------------------------------------------------------------

START_TEST(a_walk_tells_every_payload_parents_first)
{
    bench_put(&b, "b/c/d", "1", META_IF_ANY);
    bench_put(&b, "a", "2", META_IF_ANY);
    bench_put(&b, "b", "3", META_IF_ANY);
    bench_put(&b, "b/a", "4", META_IF_ANY);
    bench_put(&b, "a/x", "5", META_IF_ANY);
    b.changes.len = 0;
    tree_walk(&b.tree, &b.changes);
    // By parent id, then name: root's, then those of b (made first), b/c, a.
    ck_assert_str_eq(bench_changes(&b), "+a +b +b/a +b/c/d +a/x");
}
END_TEST

int main(void)
{
    Suite *s = suite_create("tree");
    TCase *t = tcase_create("tree");
    tcase_set_timeout(t, 120);
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, a_put_makes_missing_parents_and_tells_only_what_has_a_payload);
    tcase_add_test(t, parents_made_on_the_way_go_with_their_last_child);
    tcase_add_test(t, a_parent_that_was_given_a_payload_stays_without_children);
    tcase_add_test(t, versions_rise_by_one_per_change);
    tcase_add_test(t, conditions_answer_as_the_header_says);
    tcase_add_test(t, a_parent_without_payload_counts_as_absent);
    tcase_add_test(t, a_put_beyond_a_bound_on_children_is_taken_back);
    tcase_add_test(t, one_failing_condition_takes_the_whole_command_back);
    tcase_add_test(t, operations_of_one_command_see_each_other);
    tcase_add_test(t, allocated_numbers_are_consecutive_and_never_given_twice);
    tcase_add_test(t, names_may_hold_any_byte_or_none);
    tcase_add_test(t, what_does_not_fit_marks_the_command_invalid);
    tcase_add_test(t, a_node_goes_with_what_it_was_kept_for);
    tcase_add_test(t, a_put_kept_for_something_absent_is_refused);
    tcase_add_test(t, a_condition_on_itself_is_not_looked_at_when_it_is_put);
    tcase_add_test(t, a_node_kept_for_children_goes_with_the_last_one);
    tcase_add_test(t, deleting_what_was_watched_for_children_takes_the_watcher);
    tcase_add_test(t, reverse_index_rows_of_implicitly_deleted_children_do_not_leak);
    tcase_add_test(t, everything_that_went_is_told_children_before_parents);
    tcase_add_test(t, a_ring_of_conditions_goes_as_a_whole);
    tcase_add_test(t, a_put_with_conditions_replaces_the_old_ones_one_without_keeps_them);
    tcase_add_test(t, removed_conditions_on_itself_and_both_kinds_on_one_node_leave_no_row);
    tcase_add_test(t, fifty_thousand_watching_siblings_cost_in_proportion);
    tcase_add_test(t, a_chain_of_fifty_thousand_conditions_is_worked_off_without_recursion);
    tcase_add_test(t, a_retried_command_is_answered_with_its_first_result);
    tcase_add_test(t, another_session_or_node_is_not_a_repeat);
    tcase_add_test(t, references_expire_by_the_clock_of_the_commands_only);
    tcase_add_test(t, many_expired_references_go_a_few_per_command);
    tcase_add_test(t, entries_at_or_below_the_applied_index_are_skipped);
    tcase_add_test(t, bytes_that_are_no_command_change_nothing_but_the_index);
    tcase_add_test(t, configuration_entries_are_kept_beside_the_applied_index);
    tcase_add_test(t, a_walk_tells_every_payload_parents_first);
    suite_add_tcase(s, t);
    SRunner *r = srunner_create(s);
    srunner_run_all(r, CK_NORMAL);
    const int failed = srunner_ntests_failed(r);
    srunner_free(r);
    return failed == 0 ? 0 : 1;
}
