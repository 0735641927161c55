// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/row_writer.h"
#include "node/base/mem.h"
#include "node/mgmt/json.h"
#include "node/mgmt/parse.h"
#include <stdlib.h>

// Only these, because typed clients refuse null for a number.
static const char nullable[] =
    "policy operator_policy exclusive_consumer_tag single_active_consumer_tag head_message_timestamp "
    "ssl_protocol ssl_key_exchange ssl_cipher ssl_hash peer_cert_subject peer_cert_issuer peer_cert_validity "
    "peer_cert_serial_number";

void row_writer_init(struct row_writer *w, const json_t *column_names)
{
    w->count = json_array_size(column_names);
    w->columns = mem_zalloc(w->count * sizeof(*w->columns));
    for (size_t i = 0; i < w->count; i++) {
        const json_t *name = json_array_get(column_names, i);
        json_append(&w->columns[i].key, name);
        buf_u8(&w->columns[i].key, ':');
        w->columns[i].is_nullable = mgmt_has_word(nullable, json_string_value(name));
    }
}

void row_writer_deinit(struct row_writer *w)
{
    for (size_t i = 0; i < w->count; i++) {
        buf_deinit(&w->columns[i].key);
    }
    free(w->columns);
}

bool row_writer_shows(const struct row_writer *w, size_t column, const json_t *value)
{
    assert(column < w->count);
    return value && (!json_is_null(value) || w->columns[column].is_nullable);
}

void row_writer_add(const struct row_writer *w, size_t column, const json_t *value, struct buf *out)
{
    if (!row_writer_shows(w, column, value)) {
        return;
    }
    if (out->ptr[out->len - 1] != '{') {
        buf_u8(out, ',');
    }
    buf_span_bytes(out, buf_span(&w->columns[column].key));
    json_append(out, value);
}
