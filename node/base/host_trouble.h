// SPDX-License-Identifier: Apache-2.0
// What the host currently refuses this process: the shortages and passing errors of host_error.h, for the
// log, doctor and the health checks.
//
// Nobody reports the end of a trouble. Whoever waits for a failed call repeats it at least every two seconds,
// so a trouble is over when it has not been reported for HOST_TROUBLE_OVER_MS. Any thread.
#pragma once
#include "node/base/host_error.h"
#include <stdint.h>

enum { HOST_TROUBLE_OVER_MS = 3000, HOST_TROUBLE_TEXT_BYTES = 256 };

struct host_trouble {
    enum rc rc;
    uint64_t lasted_ms;                  // From its first report to its latest. It is 0 for a single failure.
    char text[HOST_TROUBLE_TEXT_BYTES];  // Of the latest: "cannot read seg/seg-01: Input/output error".
};

// Returns host_error_rc(call, error). If that is temporary, it reports "cannot VERB OBJECT: REASON".
enum rc host_trouble_report(enum host_call call, int error, const char *verb, const char *object);
// Reports a temporary error in the caller's words. A trouble that goes on is logged every ten seconds.
void host_trouble_report_text(enum rc rc, const char *format, ...) __attribute__((format(printf, 2, 3)));
// Gives the trouble with this result code, or returns false if there is none now.
bool host_trouble_find(enum rc rc, struct host_trouble *out);
// Gives a trouble that is more than a brief failure. A lack of space is given only if there is no other.
bool host_trouble_find_lasting(struct host_trouble *out);
