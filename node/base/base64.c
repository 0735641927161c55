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

// EVP_DecodeBlock is three times as fast, but knows neither padding nor whitespace. If only the last group
// can have those, this decodes the others. Returns the rest.
static struct span decode_plain_start(struct span text, struct buf *out)
{
    const size_t groups = (text.len - 1) / 4;
    if (memchr(text.ptr, '=', 4 * groups) ||
        EVP_DecodeBlock(out->ptr + out->len, text.ptr, (int)(4 * groups)) != (int)(3 * groups)) {
        return text;
    }
    out->len += 3 * groups;
    return span_of(text.ptr + 4 * groups, text.len - 4 * groups);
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
    const size_t start = out->len;
    text = decode_plain_start(text, out);
    EVP_ENCODE_CTX *ctx = EVP_ENCODE_CTX_new();
    assert(ctx);
    EVP_DecodeInit(ctx);
    int len = 0, rest = 0;
    const bool ok = EVP_DecodeUpdate(ctx, out->ptr + out->len, &len, text.ptr, (int)text.len) >= 0 &&
                    EVP_DecodeFinal(ctx, out->ptr + out->len + len, &rest) == 1;
    EVP_ENCODE_CTX_free(ctx);
    out->len = ok ? out->len + (size_t)(len + rest) : start;
    return ok;
}
