// SPDX-License-Identifier: Apache-2.0
#include "node/net/tls_ciphers.h"
#include "node/base/buf.h"
#include "node/base/mem.h"
#include <openssl/ssl.h>

// OpenSSL skips a name that it does not know, but refuses a whole list that has "(NONE)" or an underscore.
static const char *openssl_name(const char *iana_name)
{
    const char *name = OPENSSL_cipher_name(iana_name);
    return strcmp(name, "(NONE)") == 0 ? "UNKNOWN" : name;
}

char *tls_ciphers_join(const struct config_list *all, bool is_tls13)
{
    struct buf text = {0};
    for (uint32_t i = 0; i < all->count; i++) {
        const char *name = strstr(all->items[i], "_WITH_") ? openssl_name(all->items[i]) : all->items[i];
        if (span_starts_with(span_str(name), "TLS_") == is_tls13) {
            buf_printf(&text, "%s%s", text.len > 0 ? ":" : "", name);
        }
    }
    char *joined = text.len > 0 ? mem_strndup(text.ptr, text.len) : NULL;
    buf_deinit(&text);
    return joined;
}
