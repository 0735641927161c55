// SPDX-License-Identifier: Apache-2.0
// The texts of release 0.8.0. This file goes with the release after 0.9.0.
#include "node/mgmt/previous_texts.h"
#include "node/base/buf.h"
#include "node/base/reply_code.h"
#include "node/mgmt/fields.h"
#include <string.h>

// Only the start of a text counts, since a name further on may contain anything. ERROR_CODE_VHOST_PROTECTED
// needs no row, because only the node that has given that answer reads it.
static const struct {
    const char *field, *start;
    enum error_code code;
} TEXTS[] = {
    {"error", "stopped after ", ERROR_CODE_CHANGE_STOPPED},
    {"error", "page_out_of_range", ERROR_CODE_PAGE_OUT_OF_RANGE},
    {"error", "rebalance_in_progress", ERROR_CODE_REBALANCE_IN_PROGRESS},
    {"text", "without it the members that are up would be no majority", ERROR_CODE_REMOVAL_REFUSED},
};

enum error_code previous_texts_code(const json_t *answer)
{
    for (size_t i = 0; i < sizeof(TEXTS) / sizeof(TEXTS[0]); i++) {
        if (span_starts_with(span_str(text_at(answer, TEXTS[i].field)), TEXTS[i].start)) {
            return TEXTS[i].code;
        }
    }
    return ERROR_CODE_NONE;
}

uint16_t previous_texts_link_code(const json_t *answer)
{
    const uint16_t code = (uint16_t)count_or(answer, "link_code", 0);
    const bool lacks_vhost =
        code == REPLY_NOT_ALLOWED && strstr(text_at(answer, "error"), "NOT_ALLOWED - vhost ");
    return lacks_vhost ? REPLY_INVALID_PATH : code;
}

// The text of a refusal that this node has given names the other node, and so does not count.
static bool says_forgotten(const char *text, const char *own_name)
{
    struct buf start = {0};
    buf_printf(&start, "node %s thinks it is a member of the cluster of node ", own_name);
    const bool says_so = strncmp(text, (const char *)start.ptr, start.len) == 0;
    buf_deinit(&start);
    return says_so;
}

static bool says_full(const char *text, const char *own_name)
{
    const char *last_word = strrchr(text, ' ');
    return span_starts_with(span_str(text), "the cluster is full") && strcmp(last_word + 1, own_name) == 0;
}

enum peer_refusal previous_texts_refusal(const struct peer_info *peer, const char *own_name)
{
    if (peer->refusal_kind != REFUSED_DENIED || !peer->refusal) {
        return peer->refusal_kind;
    }
    if (says_forgotten(peer->refusal, own_name)) {
        return REFUSED_FORGOTTEN;
    }
    return says_full(peer->refusal, own_name) ? REFUSED_NO_PLACE : REFUSED_DENIED;
}
