// SPDX-License-Identifier: Apache-2.0
// A sealed secret is a nonce, the ciphertext and the tag.
#include "node/auth/secret.h"
#include <openssl/evp.h>
#include <openssl/hmac.h>

enum { NONCE_BYTES = 12, TAG_BYTES = 16 };

void secret_keys_init(struct secret_keys *k, void (*random)(void *to, uint64_t bytes))
{
    k->random = random;
    random(k->digest, sizeof(k->digest));
    random(k->seal, sizeof(k->seal));
}

void secret_digest(const struct secret_keys *k, struct span text, uint8_t out[SECRET_DIGEST_BYTES])
{
    const bool is_done =
        HMAC(EVP_sha256(), k->digest, sizeof(k->digest), text.ptr, text.len, out, NULL) != NULL;
    assert(is_done);
}

// `tag` is written when sealing and checked when opening.
static bool run_cipher(const struct secret_keys *k, bool is_sealing, const uint8_t *nonce, struct span owner,
                       struct span in, uint8_t *out, uint8_t *tag)
{
    EVP_CIPHER_CTX *c = EVP_CIPHER_CTX_new();
    int n = 0;
    const bool is_done = c && EVP_CipherInit_ex(c, EVP_aes_256_gcm(), NULL, k->seal, nonce, is_sealing) &&
                         EVP_CipherUpdate(c, NULL, &n, owner.ptr, (int)owner.len) &&
                         EVP_CipherUpdate(c, out, &n, in.ptr, (int)in.len) &&
                         (is_sealing || EVP_CIPHER_CTX_ctrl(c, EVP_CTRL_GCM_SET_TAG, TAG_BYTES, tag)) &&
                         EVP_CipherFinal_ex(c, out + n, &n) &&
                         (!is_sealing || EVP_CIPHER_CTX_ctrl(c, EVP_CTRL_GCM_GET_TAG, TAG_BYTES, tag));
    EVP_CIPHER_CTX_free(c);
    return is_done;
}

void secret_seal(const struct secret_keys *k, struct span owner, struct span secret, struct buf *out)
{
    if (secret.len == 0) {
        return;
    }
    uint8_t *nonce = buf_extend(out, NONCE_BYTES + secret.len + TAG_BYTES), *text = nonce + NONCE_BYTES;
    k->random(nonce, NONCE_BYTES);
    const bool is_done = run_cipher(k, true, nonce, owner, secret, text, text + secret.len);
    assert(is_done);
}

void secret_open(const struct secret_keys *k, struct span owner, struct span sealed, struct buf *out)
{
    assert(out->len == 0);
    if (sealed.len <= NONCE_BYTES + TAG_BYTES) {
        return;
    }
    const struct span text = span_of(sealed.ptr + NONCE_BYTES, sealed.len - NONCE_BYTES - TAG_BYTES);
    uint8_t tag[TAG_BYTES];
    memcpy(tag, text.ptr + text.len, TAG_BYTES);
    if (!run_cipher(k, false, sealed.ptr, owner, text, buf_extend(out, text.len), tag)) {
        secret_wipe(out);
    }
}

void secret_wipe(struct buf *b)
{
    if (b->ptr) {
        explicit_bzero(b->ptr, b->cap);
    }
    buf_deinit(b);
}
