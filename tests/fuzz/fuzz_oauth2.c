// SPDX-License-Identifier: Apache-2.0
// links: all
// Any bytes as a token, as its claims, as a key and as a set of keys. No token verifies without its key, and
// text that is put into a pattern matches only itself.
#include "node/auth/oauth2/claims.h"
#include "node/auth/oauth2/key_set.h"
#include "node/auth/oauth2/scopes.h"
#include "node/auth/oauth2/token.h"
#include "node/broker/access/wildcard.h"
#include "tests/fuzz/fuzz_main.h"

// The public keys of RFC 7515 §A.3 and RFC 8037 §A.2.
#define EC_KEY_TEXT                                                                                          \
    "{\"kty\":\"EC\",\"crv\":\"P-256\",\"x\":\"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU\","               \
    "\"y\":\"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0\"}"
#define EDWARDS_KEY_TEXT                                                                                     \
    "{\"kty\":\"OKP\",\"crv\":\"Ed25519\",\"x\":\"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo\"}"
#define SECRET_KEY_TEXT                                                                                      \
    "{\"kty\":\"MAC\",\"value\":\"a secret that is long enough for each of the three hash functions\"}"

static const struct key_set *known_keys(void)
{
    static struct key_set set;
    if (set.count == 0) {
        struct buf why = {0}, rsa = {0};
        buf_printf(&rsa, "{\"kty\":\"RSA\",\"e\":\"AQAB\",\"n\":\"w%0340dQ\"}", 7);
        const struct span texts[] = {span_str(EC_KEY_TEXT), span_str(EDWARDS_KEY_TEXT), buf_span(&rsa),
                                     span_str(SECRET_KEY_TEXT)};
        for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++) {
            struct signing_key *key = signing_key_from_text((char[]){(char)('a' + i), '\0'}, texts[i], &why);
            const bool is_added = key && key_set_put(&set, key);
            assert(is_added);
        }
        buf_deinit(&rsa);
    }
    return &set;
}

static void read_claims(const json_t *claims)
{
    struct config_entry alias = {"role", "mq.tag:monitoring mq.read:*/{sub}"};
    struct server_settings server = {.id = "mq",
                                     .type = "broker",
                                     .scope_prefix = "mq.",
                                     .additional_scopes_key = "a.b.c extra",
                                     .require_exp = "false",
                                     .aliases = {(void *[]){&alias}, 1}};
    const struct oauth2_settings settings = {.servers = {(void *[]){&server}, 1}};
    uint32_t position = 0;
    assert(claims_find_server(&settings, claims, &position) || position == 0);
    struct principal user;
    principal_init(&user);
    if (!claims_to_principal(&server, claims, 1000, 60, &user) && user.grants) {
        assert(user.name[0] != '\0' && (user.expires_at_ms == 0 || user.expires_at_ms > 1000));
        const struct access_question question = {.subject = SUBJECT_TOPIC,
                                                 .vhost = span_str("/"),
                                                 .access = ACCESS_READ,
                                                 .name = span_str("orders"),
                                                 .key = span_str("eu.alice")};
        const struct access_question opening = {.subject = SUBJECT_VHOST, .vhost = question.vhost};
        assert(!grants_allow(user.grants, NULL, &question) || grants_allow(user.grants, NULL, &opening));
    }
    principal_deinit(&user);
}

static void check_quoting(struct span text)
{
    json_t *claims =
        json_pack("{s:o}", "c", json_stringn_nocheck(text.len ? (const char *)text.ptr : "", text.len));
    struct buf pattern = {0};
    const bool is_pattern = scope_part_pattern(span_str("{c}"), claims, &pattern);
    assert(is_pattern && wildcard_matches((const char *)pattern.ptr, span_str("/"), text));
    assert(text.len == 0 ||
           !wildcard_matches((const char *)pattern.ptr, span_str("/"), span_of(text.ptr, text.len - 1)));
    pattern.len = 0;
    if (scope_part_pattern(text, claims, &pattern)) {
        wildcard_matches((const char *)pattern.ptr, text, text);
    }
    buf_deinit(&pattern);
    json_decref(claims);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct span text = span_of(data, size);
    struct token t;
    token_is_meant(text);
    if (!token_parse(&t, text)) {
        for (uint32_t i = 0; i < known_keys()->count; i++) {
            const struct signing_key *key = known_keys()->keys[i];
            assert(!signing_key_serves(key, t.algorithm) || !signing_key_verifies(key, &t));
        }
        read_claims(t.claims);
    }
    token_deinit(&t);

    json_t *claims = json_loadb((const char *)data, size, JSON_DECODE_INT_AS_REAL, NULL);
    read_claims(claims);
    json_decref(claims);
    check_quoting(span_of(data, size < 255 ? size : 255));

    struct buf why = {0};
    struct signing_key *key = signing_key_from_text("id", text, &why);
    assert(key || why.len > 0);
    signing_key_release(key);
    struct key_set set = {0};
    why.len = 0;
    assert(key_set_parse(&set, text, &why) || set.count == 0);
    assert((why.len == 0) == (set.count > 0));
    key_set_deinit(&set);
    buf_deinit(&why);
    return 0;
}

#ifndef FUZZ_ENGINE
static void add_part(struct buf *to, struct span bytes, const char *end)
{
    json_t *text = token_encode_part(bytes);
    buf_printf(to, "%s%s", json_string_value(text), end);
    json_decref(text);
}

static void fuzz_valid(struct buf *to, struct rng *rng)
{
    static const char *const texts[] = {
        "{\"sub\":\"al*ce\",\"aud\":[\"mq\"],\"exp\":2e9,\"nbf\":1,\"extra\":{\"mq\":\"read:%2F/*/eu.*\"},"
        "\"scope\":\"role mq.read:*/{vhost}-{sub}/a+b%2A mq.tag:x\",\"a\":[{\"b\":{\"c\":[\"role\"]}}],"
        "\"authorization_details\":[{\"type\":\"broker\",\"actions\":[\"read\",\"monitoring\"],"
        "\"locations\":\"cluster:m*/vhost:*/queue:o*s/routing-key:*\"}]}",
        "{\"keys\":[" EC_KEY_TEXT "," EDWARDS_KEY_TEXT "]}", EC_KEY_TEXT,
        "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=\n"
        "-----END PUBLIC KEY-----\n"};
    static const char *const headers[] = {"{\"alg\":\"ES256\",\"kid\":\"a\"}", "{\"alg\":\"EdDSA\"}",
                                          "{\"alg\":\"RS256\"}", "{\"alg\":\"PS512\"}",
                                          "{\"alg\":\"HS256\"}"};
    if (rng_below(rng, 2)) {
        buf_printf(to, "%s", texts[rng_below(rng, 2) ? 0 : rng_below(rng, sizeof(texts) / sizeof(texts[0]))]);
        return;
    }
    add_part(to, span_str(headers[rng_below(rng, sizeof(headers) / sizeof(headers[0]))]), ".");
    add_part(to, span_str(texts[0]), ".");
    add_part(to, span_of(texts[0], rng_below(rng, 2) ? 32U << rng_below(rng, 4) : 1 + rng_below(rng, 270)),
             "");
}
#endif
