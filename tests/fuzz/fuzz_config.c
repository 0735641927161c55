// SPDX-License-Identifier: Apache-2.0
// links: all
// Any bytes as a configuration file: they load, or the error says why.
#include "node/auth/backend.h"
#include "node/config/loader.h"
#include "node/protocol/registry.h"
#include "node/queue/queue_type.h"
#include "tests/fuzz/fuzz_main.h"

// These make the loader read whatever path the input names.
static bool names_files(struct span text)
{
    return text.len > 0 &&
           (memmem(text.ptr, text.len, "include", 7) || memmem(text.ptr, text.len, "secret_file", 11));
}

static void check_loaded(const struct node_config *c)
{
    assert(strchr(c->node_name, '@'));
    assert(strchr(c->cluster_address, ':'));
    assert(c->data_dir && c->control_socket && c->advertised_address && c->default_pass);
    assert(c->auth_mechanisms.count > 0);
    for (uint32_t i = 0; i < c->peers_count; i++) {
        assert(c->peers[i].address);
    }
    for (uint32_t i = 0; i < c->amqp.tcp.count; i++) {
        assert(strchr(c->amqp.tcp.items[i], ':'));
    }
}

// Random bytes rarely spell a key, so a line may start with two bytes that stand for one. The first is 128 or
// more.
static void spell_keys(struct span in, struct buf *out)
{
    struct config_sections sections;
    config_sections_init(&sections, protocol_config_at, auth_backend_config_at);
    for (size_t i = 0; i < in.len; i++) {
        if (in.ptr[i] < 128 || (i > 0 && in.ptr[i - 1] != '\n')) {
            buf_u8(out, in.ptr[i]);
            continue;
        }
        uint32_t left = (in.ptr[i] - 128) * 2 + (i + 1 < in.len ? in.ptr[i + 1] % 2 : 0);
        i++;
        for (const struct config_section *s = sections.rows; s->keys; s++) {
            for (const struct config_key *k = s->keys; k->name; k++) {
                if (left-- == 0) {
                    const int stem_len = (int)strcspn(k->name, "*");
                    buf_printf(out, "%s%.*s%s", s->prefix, stem_len, k->name, k->name[stem_len] ? "" : "=");
                }
            }
        }
    }
}

static void load(struct span text, bool is_lenient)
{
    struct node_config config = {0};
    struct buf warnings = {0}, error = {0};
    const struct config_sources sources = {.environment =
                                               (char *[]){"A=1", "B=$(A)", "HOME=/nonexistent", NULL},
                                           .is_lenient = is_lenient,
                                           .protocols = protocol_config_at,
                                           .backends = auth_backend_config_at,
                                           .queue_types = queue_type_setting};
    struct loader l = {.config = &config, .sources = &sources, .warnings = &warnings, .error = &error};
    if (syntax_parse(&l, "fuzz.conf", text) != RC_OK || loader_finish(&l) != RC_OK) {
        assert(error.len > 0);
    } else if (!is_lenient) {
        check_loaded(&config);
    }
    node_config_deinit(&config);
    buf_deinit(&warnings);
    buf_deinit(&error);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct buf text = {0};
    spell_keys(span_of(data, size), &text);
    if (!names_files(buf_span(&text))) {
        load(buf_span(&text), size % 4 == 0);
    }
    buf_deinit(&text);
    return 0;
}

#ifndef FUZZ_ENGINE
static void fuzz_valid(struct buf *to, struct rng *rng)
{
    static const char *const values[] = {"1",    "true",     "none", "a@b-1", "'a #b'",
                                         "$(B)", "::1:5672", "2Gi",  "k8s"};
    for (uint64_t lines = rng_below(rng, 4); lines > 0; lines--) {
        buf_u8(to, (uint8_t)(128 + rng_below(rng, 96)));
        buf_u8(to, (uint8_t)rng_next(rng));
        buf_printf(to, "%s%s\n", rng_below(rng, 4) ? "" : "x = ", values[rng_below(rng, 9)]);
    }
}
#endif
