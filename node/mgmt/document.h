// SPDX-License-Identifier: Apache-2.0
// JSON documents that come with a request. Parsed JSON takes up to eighty times the memory of its text, so a
// text is measured first, and refused without being parsed if it is beyond a limit. Pure; any thread.
#pragma once
#include "node/base/buf.h"
#include <jansson.h>

// Of every document other than a definitions file. The headers of a message hold far fewer.
enum { DOCUMENT_VALUES_MAX = 100000 };

struct document_size {
    uint64_t values;        // Objects, arrays, strings, numbers and literals. Keys do not count.
    uint64_t memory_bytes;  // An estimate of what the parsed document takes.
    uint64_t depth;         // Of the most deeply nested value; the outermost has 1.
};

// Takes one pass and no memory. The text need not be valid JSON.
struct document_size document_measure(struct span text);
// Returns false, with the limit named in `why`, if the document must not be parsed. A definitions file may
// have any number of values, as long as it fits into a share of the node's memory watermark.
MUST_USE bool document_fits(const struct document_size *size, bool is_definitions, uint64_t watermark_bytes,
                            struct buf *why);
// Parses a JSON object, which may start with a byte order mark. Returns NULL with the reason in `why`, which
// never quotes the text. A key that occurs twice is an error.
json_t *document_parse(struct span text, struct buf *why);
// All three steps. Returns the object, or a string that says why there is none. That is the form of a
// request's "document" (docs/internals/management-protocol.md).
json_t *document_read(struct span text, bool is_definitions, uint64_t watermark_bytes);
// Appends jansson's reason without the piece of the text that it quotes, which may be a password.
void document_explain(const json_error_t *error, struct buf *why);
