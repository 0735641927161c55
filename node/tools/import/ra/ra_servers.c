// SPDX-License-Identifier: Apache-2.0
// Finds Ra's servers by the `config` files in their folders (ra_files.h).
#include "node/config/erlang_term.h"
#include "node/tools/import/ra/ra_files.h"

// Ra writes this file in Latin-1.
static enum rc read_config(struct import_dir *dir, const char *path, struct ra_decoded *out)
{
    TRY(import_dir_read(dir, path, ERLANG_SOURCE_BYTES_MAX, &out->bytes));
    struct buf text = {0};
    for (size_t i = 0; i < out->bytes.len; i++) {
        const uint8_t c = out->bytes.ptr[i];
        if (c >= 0x80) {
            buf_u8(&text, 0xc0 | c >> 6);
        }
        buf_u8(&text, c >= 0x80 ? c & 0xbf : c);
    }
    size_t error_at = 0;
    const enum rc rc = term_parse(&out->arena, buf_span(&text), &out->term, &error_at);
    buf_deinit(&text);
    if (rc != RC_OK || !term_is_tuple(term_get(out->term, "id"), 2)) {
        // A crash while a server is created leaves an empty file.
        return out->bytes.len == 0
                   ? RC_NO_FILE
                   : import_damage(dir, path, error_at, "this is no configuration of a Ra server");
    }
    return RC_OK;
}

static enum rc visit_server(struct import_dir *dir, struct ra_server server, ra_server_fn *visit, void *ctx)
{
    const struct import_path path = import_path(server.system, "%s/config", server.uid);
    if (import_dir_kind(dir, path.text) == IMPORT_ABSENT) {
        return RC_OK;
    }
    struct ra_decoded config = {0};
    enum rc rc = read_config(dir, path.text, &config);
    if (rc == RC_OK) {
        server.config = config.term;
        server.name = term_bytes(term_at(term_get(config.term, "id"), 0));
        rc = visit(ctx, &server);
    } else if (rc == RC_NO_FILE) {
        server.name = span_str("");
        rc = visit(ctx, &server);
    }
    ra_decoded_deinit(&config);
    return rc;
}

static enum rc visit_system(struct import_dir *dir, const char *folder, ra_server_fn *visit, void *ctx)
{
    if (import_dir_kind(dir, folder) == IMPORT_FILE) {
        return RC_OK;
    }
    struct import_names uids;
    enum rc rc = import_dir_list(dir, folder, "", &uids);
    for (size_t i = 0; rc == RC_OK && i < uids.count; i++) {
        rc = visit_server(dir, (struct ra_server){.system = folder, .uid = uids.items[i]}, visit, ctx);
    }
    import_names_deinit(&uids);
    return rc;
}

enum rc ra_each_server(struct import_dir *dir, const char *parent, ra_server_fn *visit, void *ctx)
{
    struct import_names nodes;
    enum rc rc = import_dir_list(dir, parent, "", &nodes);
    if (rc == RC_NO_FILE) {
        return RC_OK;
    }
    for (size_t i = 0; rc == RC_OK && i < nodes.count; i++) {
        if (strchr(nodes.items[i], '@')) {
            rc = visit_system(dir, import_path(parent, "%s", nodes.items[i]).text, visit, ctx);
        }
    }
    import_names_deinit(&nodes);
    return rc;
}
