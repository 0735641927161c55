// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/document.h"
#include "node/base/byte_order_mark.h"
#include "node/mgmt/json.h"
#include "node/mgmt/json_literal.h"
#include "node/mgmt/json_parse.h"

// What jansson 2.14 allocates on a 64-bit machine, with the allocator's overhead. A value's cost includes its
// place in an array, and a key's the growth of its hash table.
enum { OBJECT_BYTES = 240, ARRAY_BYTES = 144, STRING_BYTES = 96, SCALAR_BYTES = 48, KEY_BYTES = 72 };
enum { DEFINITIONS_PERCENT = 60 };  // Of the watermark.

struct document_size document_measure(struct span text)
{
    struct document_size size = {0};
    uint64_t open = 0;
    bool is_in_scalar = false, is_after_string = false;
    for (size_t at = 0; at < text.len; at++) {
        const uint8_t c = text.ptr[at];
        if (c == ' ' || c == '\n' || c == '\r' || c == '\t') {
            continue;
        }
        const bool is_separator = c == ',' || c == ':' || c == '}' || c == ']';
        const bool is_container = c == '{' || c == '[',
                   is_scalar = !is_separator && !is_container && c != '"';
        if (!is_separator && !(is_scalar && is_in_scalar)) {
            size.values++;
            size.depth = open + 1 > size.depth ? open + 1 : size.depth;
            size.memory_bytes += c == '{' ? OBJECT_BYTES : c == '[' ? ARRAY_BYTES : SCALAR_BYTES;
        }
        if (c == '"') {
            const size_t start = at;
            at = json_literal_end(text, at + 1);
            size.memory_bytes += STRING_BYTES - SCALAR_BYTES + (at - start);
        } else if (c == ':' && is_after_string) {
            size.values--;
            size.memory_bytes -= STRING_BYTES - KEY_BYTES;
        }
        open += is_container;
        open -= (c == '}' || c == ']') && open > 0;
        is_in_scalar = is_scalar;
        is_after_string = c == '"';
    }
    return size;
}

bool document_fits(const struct document_size *size, bool is_definitions, uint64_t watermark_bytes,
                   struct buf *why)
{
    if (!is_definitions && size->values > DOCUMENT_VALUES_MAX) {
        buf_printf(why, "the JSON has %llu values, and the limit is %d", (unsigned long long)size->values,
                   DOCUMENT_VALUES_MAX);
        return false;
    }
    // A watermark of 0 is a way to block publishers, and must not keep an operator from importing.
    if (is_definitions && size->values > DOCUMENT_VALUES_MAX && watermark_bytes > 0 &&
        size->memory_bytes > watermark_bytes / 100 * DEFINITIONS_PERCENT) {
        buf_printf(why,
                   "reading these definitions takes about %llu MB, and the limit is %d %% of the memory "
                   "watermark of %llu MB; raise vm_memory_high_watermark or split the file",
                   (unsigned long long)size->memory_bytes / 1000000, DEFINITIONS_PERCENT,
                   (unsigned long long)watermark_bytes / 1000000);
        return false;
    }
    return true;
}

void document_explain(const json_error_t *error, struct buf *why)
{
    const char *quote = strstr(error->text, " near '");
    buf_printf(why, "%.*s", quote ? (int)(quote - error->text) : JSON_ERROR_TEXT_LENGTH, error->text);
}

json_t *document_parse(struct span text, struct buf *why)
{
    if (byte_order_mark_is_utf16(text)) {
        buf_printf(why, "the text is UTF-16; save it as UTF-8");
        return NULL;
    }
    text = byte_order_mark_skip(text);
    if (text.len == 0) {
        buf_printf(why, "the text is empty; a JSON object is expected");
        return NULL;
    }
    json_error_t error;
    json_t *document = json_parse(text, JSON_REJECT_DUPLICATES, &error);
    if (!document) {
        buf_printf(why, "not valid JSON at line %d, column %d: ", error.line, error.column);
        document_explain(&error, why);
    } else if (!json_is_object(document)) {
        buf_printf(why, "a JSON object is expected, not an array");
        json_decref(document);
        document = NULL;
    }
    return document;
}

json_t *document_read(struct span text, bool is_definitions, uint64_t watermark_bytes)
{
    struct buf why = {0};
    const struct document_size size = document_measure(text);
    json_t *document =
        document_fits(&size, is_definitions, watermark_bytes, &why) ? document_parse(text, &why) : NULL;
    if (!document) {
        buf_u8(&why, '\0');
        document = json_text((const char *)why.ptr);
    }
    buf_deinit(&why);
    return document;
}
