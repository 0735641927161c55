// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/topology/binding_key.h"
#include "node/base/percent.h"
#include "proto/amqp09/table.h"
#include <openssl/sha.h>

enum { HASH_BYTES = 8 };

void binding_key_put(struct buf *out, struct span routing_key, struct span arguments)
{
    for (size_t i = 0; i < routing_key.len; i++) {
        if (routing_key.ptr[i] == ' ') {
            buf_u8(out, '+');
        } else {
            percent_encode(out, span_of(&routing_key.ptr[i], 1), PERCENT_FORM);
        }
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
