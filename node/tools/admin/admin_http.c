// SPDX-License-Identifier: Apache-2.0
#include "node/tools/admin/admin_http.h"
#include "node/base/ca_file.h"
#include <curl/curl.h>
#include <stdlib.h>

enum { ANSWER_BYTES_MAX = 256 << 20, TIMEOUT_S = 120, STATUS_FIRST_FAILURE = 300 };

static size_t on_data(char *data, size_t size, size_t count, void *ctx)
{
    struct buf *answer = ctx;
    buf_bytes(answer, data, size * count);
    return answer->len <= ANSWER_BYTES_MAX ? size * count : 0;
}

static void set_server(CURL *curl, const struct admin_options *o, const char *path)
{
    const bool is_tls = admin_flag(o, "ssl");
    struct buf url = {0};
    buf_printf(&url, "%s://%s:%s%s/api/%s%c", is_tls ? "https" : "http",
               admin_option(o, "hostname", "localhost"), admin_option(o, "port", "15672"),
               admin_option(o, "path_prefix", ""), path, '\0');
    curl_easy_setopt(curl, CURLOPT_URL, (const char *)url.ptr);
    buf_deinit(&url);
    curl_easy_setopt(curl, CURLOPT_PATH_AS_IS, 1L);  // A queue may be called "..".
    curl_easy_setopt(curl, CURLOPT_PROXY, "");
    curl_easy_setopt(curl, CURLOPT_USERNAME, admin_option(o, "username", "guest"));
    curl_easy_setopt(curl, CURLOPT_PASSWORD, admin_option(o, "password", "guest"));
    curl_easy_setopt(curl, CURLOPT_SSLCERT, admin_option(o, "ssl_cert_file", NULL));
    curl_easy_setopt(curl, CURLOPT_SSLKEY, admin_option(o, "ssl_key_file", NULL));
    const char *authorities = admin_option(o, "ssl_ca_cert_file", NULL);
    const char *system_file = ca_file_instead_of(curl_version_info(CURLVERSION_NOW)->cainfo);
    if (authorities) {
        curl_easy_setopt(curl, CURLOPT_CAINFO, authorities);
        curl_easy_setopt(curl, CURLOPT_CAPATH, NULL);  // Otherwise the system's authorities are trusted too.
    } else if (system_file) {
        curl_easy_setopt(curl, CURLOPT_CAINFO, system_file);
    }
}

static void explain_status(long status, const struct buf *answer, struct buf *why)
{
    json_t *error = json_loadb((const char *)answer->ptr, answer->len, 0, NULL);
    const char *reason = json_string_value(json_object_get(error, "reason"));
    buf_printf(why, "the HTTP API answered %ld%s%s", status, reason ? ": " : "", reason ? reason : "");
    json_decref(error);
}

bool admin_http_send(const struct admin_options *o, const struct admin_request *r, struct buf *answer,
                     struct buf *why)
{
    CURL *curl = curl_easy_init();
    struct curl_slist *headers = curl_slist_append(NULL, "Content-Type: application/json");
    char *body = json_dumps(r->body, JSON_COMPACT);
    char failure[CURL_ERROR_SIZE] = "";
    set_server(curl, o, (const char *)r->path.ptr);
    curl_easy_setopt(curl, CURLOPT_CUSTOMREQUEST, r->command->method);
    if (body && strcmp(r->command->method, "DELETE") != 0) {
        curl_easy_setopt(curl, CURLOPT_HTTPHEADER, headers);
        curl_easy_setopt(curl, CURLOPT_POSTFIELDS, body);
    }
    curl_easy_setopt(curl, CURLOPT_TIMEOUT, (long)TIMEOUT_S);
    curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, on_data);
    curl_easy_setopt(curl, CURLOPT_WRITEDATA, answer);
    curl_easy_setopt(curl, CURLOPT_ERRORBUFFER, failure);
    const CURLcode code = curl_easy_perform(curl);
    long status = 0;
    curl_easy_getinfo(curl, CURLINFO_RESPONSE_CODE, &status);
    curl_easy_cleanup(curl);
    curl_slist_free_all(headers);
    free(body);
    if (code != CURLE_OK) {
        buf_printf(why, "%s", failure[0] != '\0' ? failure : curl_easy_strerror(code));
        return false;
    }
    if (status >= STATUS_FIRST_FAILURE) {
        explain_status(status, answer, why);
        return false;
    }
    return true;
}
