// SPDX-License-Identifier: Apache-2.0
// A download is a request for the discovery document, if one is needed, and then a request for the keys.
// When it ends, the first request of the next one is handed to the fetcher with a delay. A login that lacks
// its key only shortens that delay, so there is never more than one request.
#include "node/auth/oauth2/provider.h"
#include "node/auth/oauth2/key_set.h"
#include "node/base/retry.h"
#include "node/base/units.h"
#include "node/net/url.h"
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

enum {
    REQUEST_TIMEOUT_MS = 5000,
    ANSWER_BYTES_MAX = 1 << 20,
};

struct provider {
    struct provider_config config;
    struct fetcher *fetcher;
    bool discovers;

    pthread_mutex_t lock;  // For the rest. It is taken before the fetcher's.
    struct key_set own_keys, downloaded_keys;
    char *issuer, *jwks_uri, *token_endpoint;  // From the discovery document, or NULL.
    struct fetch *first_request;               // Of the next download. NULL once it has been answered.
    uint64_t earliest_ms;                      // Monotonic. The next download starts no sooner.
    struct list waits;                         // key_wait.link
    char error[PROVIDER_ERROR_BYTES];          // Of the last download that has ended.
    char new_error[PROVIDER_ERROR_BYTES];      // Of the one under way. Only the fetcher's thread uses it.
};

static char *copy_of(const char *text)
{
    return text ? mem_strndup(text, strlen(text)) : NULL;
}

static uint64_t now_ms(const struct provider *p)
{
    return clock_mono_ns(p->config.clock) / NS_PER_MS;
}

// ---- downloading ----

static void on_document(void *ctx, const struct fetch_result *result);
static void on_keys(void *ctx, const struct fetch_result *result);

static const char *jwks_uri_of(const struct provider *p)
{
    return p->config.settings->jwks_uri ? p->config.settings->jwks_uri : p->jwks_uri;
}

static struct fetch *request(struct provider *p, bool is_discovery, uint32_t delay_ms)
{
    struct fetch *f = fetch_start(
        p->fetcher,
        &(struct fetch_request){.url = is_discovery ? p->config.settings->discovery_url : jwks_uri_of(p),
                                .delay_ms = delay_ms,
                                .timeout_ms = REQUEST_TIMEOUT_MS,
                                .answer_bytes_max = ANSWER_BYTES_MAX,
                                .retries = 1,
                                .done = is_discovery ? on_document : on_keys,
                                .ctx = p});
    assert(f);  // The fetcher's only other user, the console's sign-in, has a few requests at most.
    return f;
}

// The query is left out, since it may hold a credential.
static void note_error(struct provider *p, const char *url, struct span why)
{
    snprintf(p->new_error, sizeof(p->new_error), "%.*s: %.*s", (int)strcspn(url, "?"), url, (int)why.len,
             (const char *)why.ptr);
}

static bool has_answer(struct provider *p, const char *url, const struct fetch_result *result)
{
    char status[32];
    snprintf(status, sizeof(status), "HTTP status %u", result->status);
    if (result->rc != RC_OK || result->status != 200) {
        note_error(p, url, span_str(result->rc != RC_OK ? result->error : status));
    }
    return result->rc == RC_OK && result->status == 200;
}

// Takes `keys`. If the provider has published them, they replace the earlier ones even if there are none.
static void end_download(struct provider *p, struct key_set keys, bool is_published)
{
    const bool has_failed = keys.count == 0;
    const uint32_t refresh_ms = p->config.refresh_s * 1000;
    pthread_mutex_lock(&p->lock);
    struct key_set old = is_published ? p->downloaded_keys : keys;
    p->downloaded_keys = is_published ? keys : p->downloaded_keys;
    memcpy(p->error, p->new_error, sizeof(p->error));
    p->earliest_ms = now_ms(p) + PROVIDER_PAUSE_MS;
    const uint32_t retry_ms =
        (uint32_t)(retry_longest_ns(RETRY_RARELY) / NS_PER_MS);  // A login may ask sooner.
    p->first_request = request(p, p->discovers, p->error[0] && retry_ms < refresh_ms ? retry_ms : refresh_ms);
    for (struct list *item; (item = list_pop(&p->waits));) {
        struct key_wait *w = list_entry(item, struct key_wait, link);
        w->has_failed = has_failed;
        w->done(w);
    }
    pthread_mutex_unlock(&p->lock);
    p->new_error[0] = '\0';
    key_set_deinit(&old);
    p->config.downloaded(p->config.ctx);
}

static void on_keys(void *ctx, const struct fetch_result *result)
{
    struct provider *p = ctx;
    struct key_set keys = {0};
    struct buf why = {0};
    const bool is_published =
        has_answer(p, jwks_uri_of(p), result) && key_set_parse(&keys, result->body, &why);
    if (why.len > 0) {
        note_error(p, jwks_uri_of(p), buf_span(&why));
    }
    buf_deinit(&why);
    end_download(p, keys, is_published);
}

static void replace(char **field, const char *text)
{
    free(*field);
    *field = copy_of(text);
}

static const char *https_address(const json_t *document, const char *name)
{
    enum { URL_BYTES_MAX = 4096 };
    const char *url = json_string_value(json_object_get(document, name));
    return url && strlen(url) <= URL_BYTES_MAX && url_is_https(url) ? url : NULL;
}

static struct span without_last_slash(const char *url)
{
    const size_t len = url ? strlen(url) : 0;
    return span_of(url, len - (len > 0 && url[len - 1] == '/'));
}

// OpenID Connect Discovery 1.0, section 4.3.
static bool names_other_issuer(const struct provider_settings *s, const json_t *document)
{
    const bool verifies = s->verify_discovered_issuer && setting_is_on(s->verify_discovered_issuer);
    const char *named = json_string_value(json_object_get(document, "issuer"));
    return verifies && document && !span_equal(without_last_slash(named), without_last_slash(s->issuer));
}

// If discovery fails, the keys are still downloaded from the address that is known.
static void on_document(void *ctx, const struct fetch_result *result)
{
    struct provider *p = ctx;
    const char *url = p->config.settings->discovery_url;
    const bool is_answered = has_answer(p, url, result);
    json_t *document = is_answered ? json_loadb((const char *)result->body.ptr, result->body.len,
                                                JSON_DECODE_INT_AS_REAL, NULL)
                                   : NULL;
    pthread_mutex_lock(&p->lock);
    p->first_request = NULL;
    if (names_other_issuer(p->config.settings, document)) {
        note_error(p, url, span_str("the answer names another issuer (see discovery.verify_issuer)"));
    } else if (https_address(document, "jwks_uri") ||
               (p->config.settings->jwks_uri && json_is_object(document))) {
        replace(&p->jwks_uri, https_address(document, "jwks_uri"));
        replace(&p->token_endpoint, https_address(document, "token_endpoint"));
        replace(&p->issuer, json_string_value(json_object_get(document, "issuer")));
    } else if (is_answered) {
        note_error(p, url, span_str("the answer is not JSON with a \"jwks_uri\" that uses HTTPS"));
    }
    pthread_mutex_unlock(&p->lock);
    json_decref(document);
    if (jwks_uri_of(p)) {
        request(p, false, 0);
    } else {
        end_download(p, (struct key_set){0}, false);
    }
}

static bool downloads(const struct provider *p)
{
    return p->discovers || p->config.settings->jwks_uri;
}

bool provider_await_keys(struct provider *p, struct key_wait *w)
{
    if (!downloads(p)) {
        return false;
    }
    const uint64_t now = now_ms(p);
    pthread_mutex_lock(&p->lock);
    const uint32_t delay_ms = p->earliest_ms > now ? (uint32_t)(p->earliest_ms - now) : 0;
    w->was_late = !p->first_request || !fetch_hasten(p->first_request, delay_ms);
    list_add_tail(&p->waits, &w->link);
    pthread_mutex_unlock(&p->lock);
    return true;
}

bool provider_cancel_wait(struct provider *p, struct key_wait *w)
{
    pthread_mutex_lock(&p->lock);
    const bool is_waiting = !list_is_empty(&w->link);
    list_remove(&w->link);
    pthread_mutex_unlock(&p->lock);
    return is_waiting;
}

// ---- opening ----

static bool load_key_texts(struct provider *p, struct buf *error)
{
    const struct config_groups *texts = &p->config.settings->key_texts;
    for (uint32_t i = 0; i < texts->count; i++) {
        const struct config_entry *text = texts->items[i];
        struct signing_key *key = signing_key_from_text(text->name, span_str(text->value), error);
        if (!key || !key_set_put(&p->own_keys, key)) {
            buf_printf(error, "%s (key %s)", key ? "there are too many signing keys" : "", text->name);
            signing_key_release(key);
            return false;
        }
    }
    return true;
}

static bool load_key_files(struct provider *p, struct buf *error)
{
    const struct config_groups *files = &p->config.settings->key_files;
    for (uint32_t i = 0; i < files->count; i++) {
        const struct config_entry *file = files->items[i];
        struct signing_key *key = signing_key_from_file(file->name, file->value, error);
        if (!key || !key_set_put(&p->own_keys, key)) {
            buf_printf(error, "%s (%s)", key ? "there are too many signing keys" : "", file->value);
            signing_key_release(key);
            return false;
        }
    }
    return true;
}

struct provider *provider_open(const struct provider_config *config, struct buf *error)
{
    const struct provider_settings *s = config->settings;
    struct provider *p = mem_zalloc(sizeof(*p));
    p->config = *config;
    p->discovers = s->issuer && (!s->jwks_uri || (s->needs_token_endpoint && !s->token_endpoint));
    list_init(&p->waits);
    bool is_open = load_key_files(p, error) && load_key_texts(p, error);
    if (is_open && (downloads(p) || (s->needs_token_endpoint && s->token_endpoint))) {
        p->fetcher = fetcher_create(
            &(struct fetcher_config){
                .name = "oauth2", .tls = &s->tls, .is_https_only = true, .proxy = s->proxy},
            error);
        is_open = p->fetcher != NULL;
    }
    if (!is_open) {
        key_set_deinit(&p->own_keys);
        free(p);
        return NULL;
    }
    pthread_mutex_init(&p->lock, NULL);
    return p;
}

void provider_start(struct provider *p)
{
    pthread_mutex_lock(&p->lock);
    p->first_request = downloads(p) ? request(p, p->discovers, 0) : NULL;
    pthread_mutex_unlock(&p->lock);
}

// ---- what is known ----

struct signing_key *provider_find_key(struct provider *p, const char *id, const char *algorithm)
{
    pthread_mutex_lock(&p->lock);
    struct signing_key *key = key_set_find(&p->own_keys, id, algorithm);
    key = key ? key : key_set_find(&p->downloaded_keys, id, algorithm);
    key = key ? signing_key_hold(key) : NULL;
    pthread_mutex_unlock(&p->lock);
    return key;
}

bool provider_add_key(struct provider *p, struct signing_key *key)
{
    pthread_mutex_lock(&p->lock);
    const bool is_added = key_set_put(&p->own_keys, key);
    pthread_mutex_unlock(&p->lock);
    return is_added;
}

// Providers differ in whether their issuer ends with a slash, and RabbitMQ's setting works either way.
static struct span without_final_slash(const char *text)
{
    const size_t len = strlen(text);
    return span_of(text, len - (len > 0 && text[len - 1] == '/'));
}

bool provider_accepts_issuer(struct provider *p, const char *issuer)
{
    const struct provider_settings *s = p->config.settings;
    if (!setting_is_on(s->verify_iss) || (!s->issuer && s->token_issuers.count == 0)) {
        return true;
    }
    if (!issuer) {
        return false;
    }
    pthread_mutex_lock(&p->lock);
    const bool is_discovered = p->issuer && strcmp(p->issuer, issuer) == 0;
    pthread_mutex_unlock(&p->lock);
    return is_discovered || config_list_has(&s->token_issuers, span_str(issuer)) ||
           (s->issuer && span_equal(without_final_slash(s->issuer), without_final_slash(issuer)));
}

char *provider_token_endpoint(struct provider *p)
{
    const char *configured = p->config.settings->token_endpoint;
    pthread_mutex_lock(&p->lock);
    char *url = copy_of(configured ? configured : p->token_endpoint);
    pthread_mutex_unlock(&p->lock);
    return url;
}

struct fetcher *provider_fetcher(struct provider *p)
{
    return p->fetcher;
}

void provider_last_error(struct provider *p, char out[PROVIDER_ERROR_BYTES])
{
    pthread_mutex_lock(&p->lock);
    memcpy(out, p->error, sizeof(p->error));
    pthread_mutex_unlock(&p->lock);
}
