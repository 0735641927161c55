// SPDX-License-Identifier: Apache-2.0
#include "node/tools/migrate/http_get.h"
#include "node/base/ca_file.h"
#include "node/tools/ctl/target.h"
#include <curl/curl.h>

enum { ANSWER_MAX_BYTES = 256 << 20, HTTP_OK = 200, HTTP_UNAUTHORIZED = 401, HTTP_FORBIDDEN = 403 };

static size_t on_data(char *data, size_t size, size_t count, void *ctx)
{
    struct buf *body = ctx;
    buf_bytes(body, data, size * count);
    return body->len <= ANSWER_MAX_BYTES ? size * count : 0;
}

static CURLcode perform(const struct address *a, const char *url, struct buf *body, long *status, char *why)
{
    CURL *curl = curl_easy_init();
    curl_easy_setopt(curl, CURLOPT_URL, url);
    curl_easy_setopt(curl, CURLOPT_USERNAME, a->user);
    curl_easy_setopt(curl, CURLOPT_PASSWORD, a->password);
    curl_easy_setopt(curl, CURLOPT_TIMEOUT_MS, (long)a->timeout_ms);
    curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, on_data);
    curl_easy_setopt(curl, CURLOPT_WRITEDATA, body);
    curl_easy_setopt(curl, CURLOPT_ERRORBUFFER, why);
    curl_easy_setopt(curl, CURLOPT_PROXY, "");  // The AMQP connection to the same host uses none either.
    const char *system_file = ca_file_instead_of(curl_version_info(CURLVERSION_NOW)->cainfo);
    if (a->ca_file) {
        curl_easy_setopt(curl, CURLOPT_CAINFO, a->ca_file);
        curl_easy_setopt(curl, CURLOPT_CAPATH, NULL);  // Otherwise the system's authorities are trusted too.
    } else if (system_file) {
        curl_easy_setopt(curl, CURLOPT_CAINFO, system_file);
    }
    const CURLcode code = curl_easy_perform(curl);
    curl_easy_getinfo(curl, CURLINFO_RESPONSE_CODE, status);
    curl_easy_cleanup(curl);
    return code;
}

json_t *http_get(const struct address *a, const char *path, json_t **out)
{
    json_t *text = json_sprintf("%s%s", a->http, path), *error = NULL;
    const char *url = json_string_value(text);
    struct buf body = {0};
    char why[CURL_ERROR_SIZE] = "";
    long status = 0;
    const CURLcode code = perform(a, url, &body, &status, why);
    *out = status == HTTP_OK ? json_loadb((const char *)body.ptr, body.len, JSON_ALLOW_NUL, NULL) : NULL;
    if (code != CURLE_OK) {
        error =
            cli_error(EXIT_UNAVAILABLE, "cannot read %s: %s", url, why[0] ? why : curl_easy_strerror(code));
    } else if (status == HTTP_UNAUTHORIZED || status == HTTP_FORBIDDEN) {
        error = cli_error(EXIT_DATAERR,
                          "%s refused the user '%s', who needs the right password and the "
                          "administrator tag",
                          a->http, a->user);
    } else if (status != HTTP_OK) {
        error = cli_error(EXIT_UNAVAILABLE, "%s answered with status %ld; is it RabbitMQ's HTTP API?", url,
                          status);
    } else if (!*out) {
        error = cli_error(EXIT_DATAERR, "%s did not answer with JSON; is it RabbitMQ's HTTP API?", url);
    }
    buf_deinit(&body);
    json_decref(text);
    return error;
}
