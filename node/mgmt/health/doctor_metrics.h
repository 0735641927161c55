// SPDX-License-Identifier: Apache-2.0
// doctor's findings as numbers, for a scrape. A scrape waits for no other node, so it shows the last
// examination, and has the next one made in the background. A node that nobody scrapes makes none.
//
// Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

// Starts an examination unless one is running, or the last one is newer than warren.doctor.interval. Returns
// false if there are no numbers yet.
bool doctor_metrics_renew(struct mgmt *c);
// The findings with this check or this severity, by the objects that they stand for.
uint64_t doctor_metrics_count(const struct mgmt *c, const char *check_or_severity);
uint64_t doctor_metrics_age_ns(const struct mgmt *c);
