// SPDX-License-Identifier: Apache-2.0
#include "node/tools/migrate/stream_mark.h"
#include "proto/amqp09/content.h"
#include "proto/amqp09/table.h"
#include <stdio.h>
#include <stdlib.h>

enum { MARK_BYTES_MAX = 80 };

json_t *stream_extent(struct migration *m, const char *vhost, const char *name, json_t **extent)
{
    json_t *answer =
        migration_ask(m, "unload_extent", json_pack("[s]", name), json_pack("{s:s}", "vhost", vhost), NULL);
    *extent = json_incref(json_object_get(answer, "object"));
    return answer_error(answer);
}

void stream_mark_put(struct buf *to, struct span properties, json_t *extent, uint64_t offset)
{
    static const char *const replaced[] = {"x-stream-offset", STREAM_MARK};
    struct span old;
    struct buf headers = {0};
    if (content_find_headers(properties, &old)) {
        table_put_sorted(&headers, old, replaced, 2);
    }
    char mark[MARK_BYTES_MAX];
    snprintf(mark, sizeof(mark), "%llu@%s", (unsigned long long)offset, text_at(extent, "id"));
    table_put_text(&headers, STREAM_MARK, mark);
    content_put_with_headers(to, properties, buf_span(&headers));
    buf_deinit(&headers);
}

int64_t stream_mark_read(struct span properties, json_t *extent)
{
    struct span headers;
    struct table_value value;
    if (!content_find_headers(properties, &headers) || !table_find(headers, STREAM_MARK, &value) ||
        value.type != TABLE_STRING) {
        return -1;
    }
    char mark[MARK_BYTES_MAX], *rest;
    snprintf(mark, sizeof(mark), "%.*s", (int)value.bytes.len, (const char *)value.bytes.ptr);
    const int64_t offset = strtoll(mark, &rest, 10);
    const bool is_ours = *rest == '@' && strcmp(rest + 1, text_at(extent, "id")) == 0;
    return is_ours && offset >= 0 && offset < number_at(extent, "end") ? offset : -1;
}
