// SPDX-License-Identifier: Apache-2.0
// The store on disk without its log (metastore_survey, metastore_start_over): for the only node there is, whose log of the
// metadata group is damaged. The store is a copy of what the log made, at most a moment behind it, and says by its sums
// whether it is whole.
#include "metastore/metastore.h"
#include "metastore/tree_internal.h"
#include "metastore/tree_stored.h"

enum rc metastore_survey(const char *dir, uint64_t map_bytes, void (*each)(void *ctx, const struct meta_change *c),
                         void *ctx)
{
    struct tree tree;
    TRY(tree_open_stored(&tree, dir, map_bytes));
    struct buf changes;
    buf_init(&changes);
    tree_walk(&tree, &changes);
    const enum rc rc = tree.rc;
    tree_close_stored(&tree);
    struct reader r = reader_of(buf_span(&changes));
    struct meta_change c;
    struct meta_path path;
    while (rc == RC_OK && change_next(&r, &c, &path) == RC_OK) {
        each(ctx, &c);
    }
    buf_deinit(&changes);
    return rc;
}

enum rc metastore_start_over(const char *dir, uint64_t map_bytes)
{
    struct tree tree;
    TRY(tree_open_stored(&tree, dir, map_bytes));
    tree_begin(&tree);
    tree.meta.applied_index = tree.meta.applied_term = 0;
    tree.meta.config_index = tree.meta.config_len = 0;
    enum rc rc = tree_commit(&tree);
    if (rc == RC_OK) {
        rc = kv_sync(tree.kv);
    }
    tree_close_stored(&tree);
    return rc;
}
