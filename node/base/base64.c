// SPDX-License-Identifier: Apache-2.0
#include "node/base/base64.h"
#include <limits.h>
#include <openssl/evp.h>

size_t base64_write(struct span bytes, char *text)
{
    assert(bytes.len < INT_MAX / 4 * 3);
    return (size_t)EVP_EncodeBlock((unsigned char *)text, bytes.ptr, (int)bytes.len);
}

void base64_encode(struct span bytes, struct buf *out)
{
    buf_reserve(out, BASE64_TEXT_BYTES(bytes.len));
    out->len += base64_write(bytes, (char *)out->ptr + out->len);
}

bool base64_decode(struct span text, struct buf *out)
{
    if (text.len == 0) {
        return true;
    }
    // OpenSSL takes "-" for the end of a PEM block, and would drop the rest.
    if (text.len > INT_MAX || memchr(text.ptr, '-', text.len)) {
        return false;
    }
    buf_reserve(out, text.len + 4);
    EVP_ENCODE_CTX *ctx = EVP_ENCODE_CTX_new();
    assert(ctx);
    EVP_DecodeInit(ctx);
    int len = 0, rest = 0;
    const bool ok = EVP_DecodeUpdate(ctx, out->ptr + out->len, &len, text.ptr, (int)text.len) >= 0 &&
                    EVP_DecodeFinal(ctx, out->ptr + out->len + len, &rest) == 1;
    EVP_ENCODE_CTX_free(ctx);
    out->len += ok ? (size_t)(len + rest) : 0;
    return ok;
}
