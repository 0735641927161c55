// SPDX-License-Identifier: Apache-2.0
// One attempt at an HTTP request, as libcurl's options and result codes. For fetch.c only.
#pragma once
#include "node/base/library.h"
#include "node/net/fetch.h"
#define CURL_DISABLE_TYPECHECK  // Its macros would replace the names in the table.
#include <curl/curl.h>
#undef curl_easy_setopt
#undef curl_easy_getinfo
#undef curl_multi_setopt

// clang-format off
#define CURL_FUNCTIONS(X) \
    X(curl_global_init) X(curl_version_info) X(curl_easy_init) X(curl_easy_setopt) X(curl_easy_getinfo) \
    X(curl_easy_strerror) X(curl_easy_cleanup) X(curl_multi_init) X(curl_multi_setopt) \
    X(curl_multi_add_handle) X(curl_multi_remove_handle) X(curl_multi_perform) X(curl_multi_poll) \
    X(curl_multi_wakeup) X(curl_multi_info_read) X(curl_multi_cleanup) \
    X(curl_url) X(curl_url_set) X(curl_url_get) X(curl_url_cleanup) X(curl_free)
// clang-format on

struct curl_functions {
    CURL_FUNCTIONS(LIBRARY_FIELD)
};

// What all transfers of a fetcher share.
struct transfer_setup {
    struct curl_functions curl;
    struct fetcher_config config;
    const char *system_ca_file;     // NULL if libcurl finds it by itself.
    char *ciphers, *tls13_ciphers;  // Joined by colons; NULL for the library's defaults.
};
MUST_USE bool transfer_setup_init(struct transfer_setup *s, const struct fetcher_config *config,
                                  struct buf *error);
void transfer_setup_deinit(struct transfer_setup *s);

struct transfer {
    CURL *easy;  // NULL unless it is under way.
    size_t answer_bytes_max;
    struct buf answer;
    struct buf addresses;        // What transfer_look_up has found. Further attempts keep it.
    struct curl_slist resolved;  // The same, as libcurl takes it.
    // The outcome, as in struct fetch_result.
    enum rc rc;
    uint32_t status;
    bool was_dropped;    // The server closed the connection without an answer.
    bool is_unresolved;  // libcurl could not look the host up.
    char error[CURL_ERROR_SIZE];
};

// Returns false, with the outcome set, if the transfer cannot start. `request` must outlive it.
MUST_USE bool transfer_begin(const struct transfer_setup *s, CURLM *multi, struct transfer *t,
                             const struct fetch_request *request, uint64_t timeout_ms);
// Returns a transfer that has its outcome, or NULL.
struct transfer *transfer_next_done(const struct transfer_setup *s, CURLM *multi);
// Stops the transfer if it is under way, and keeps its outcome and answer.
void transfer_end(const struct transfer_setup *s, CURLM *multi, struct transfer *t);
// fetch_lookup.c. If the transfer has failed for lack of a thread, this looks its host up, which blocks.
// Returns true if the transfer is to begin again.
bool transfer_look_up(const struct transfer_setup *s, struct transfer *t,
                      const struct fetch_request *request);
