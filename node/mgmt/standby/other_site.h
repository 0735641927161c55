// SPDX-License-Identifier: Apache-2.0
// How a command reaches the vhost of the other site, apart from the link. Thread: worker 0.
#pragma once
#include "node/standby/client.h"

// Checks a list of URIs as --uri gives it. Appends the first one without its credentials to `shown`, with a
// NUL. Returns false with a sentence in `why`.
MUST_USE bool other_site_check_uris(struct mgmt *m, const char *uris, struct buf *shown, struct buf *why);

struct other_site {
    struct standby_client *client;
    char *uris;
    uint32_t uri_turn;
    struct mgmt_timer timer;
};
void other_site_open(struct other_site *o, struct mgmt *m, const char *uris);  // The URIs are checked.
// From now on, every question fails that is not answered within this time.
void other_site_set_deadline(struct other_site *o, struct mgmt *m, uint32_t ms);
void other_site_close(struct other_site *o);  // Accepts one that is zeroed.
// The text of a failure. A release that does not know the request is told the way forward.
const char *other_site_error(const json_t *answer);

// Appends a line for each queue of a list from uncopied_count, up to a limit. Returns the sum of their
// messages, and counts in `*uncounted` the queues that have not answered.
uint64_t other_site_describe_queues(struct span queues, struct buf *text, uint64_t *uncounted);
