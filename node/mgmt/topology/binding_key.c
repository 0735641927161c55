// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/topology/binding_key.h"
#include "proto/amqp09/table.h"
#include <ctype.h>
#include <openssl/sha.h>

enum { HASH_BYTES = 8 };

void binding_key_put(struct buf *out, struct span routing_key, struct span arguments)
{
    for (size_t i = 0; i < routing_key.len; i++) {
        const uint8_t c = routing_key.ptr[i];
        const bool is_plain = c < 128 && (isalnum(c) || c == '-' || c == '.' || c == '_' || c == ' ');
        buf_printf(out, is_plain ? "%c" : "%%%02X", c == ' ' ? '+' : c);
    }
    if (arguments.len > 0 || routing_key.len == 0) {
        buf_u8(out, '~');
    }
    if (arguments.len > 0) {
        struct buf sorted = {0};
        uint8_t digest[SHA256_DIGEST_LENGTH];
        table_put_sorted(&sorted, arguments, NULL, 0);
        SHA256(sorted.ptr, sorted.len, digest);
        buf_deinit(&sorted);
        for (size_t i = 0; i < HASH_BYTES; i++) {
            buf_printf(out, "%02x", digest[i]);
        }
    }
}
