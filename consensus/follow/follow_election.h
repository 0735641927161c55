// SPDX-License-Identifier: Apache-2.0
// The rule by which a stream's next leader is chosen, as a pure function of what its voters report.
//
// A voter reports after it has been fenced, so its log can no longer grow. Every committed chunk is on a
// majority, so a log that is not behind those of a majority has them all, provided that none of that majority
// has lost chunks. docs/stream-internals.md explains the exceptions.
#pragma once
#include <stdbool.h>
#include <stdint.h>

enum follow_standing {
    FOLLOW_SILENT,      // It has not reported.
    FOLLOW_COMPLETE,    // It holds everything that it ever acknowledged.
    FOLLOW_INCOMPLETE,  // It may have lost some of that, to a power loss or a wiped disk.
    FOLLOW_GONE,        // Its node has left the cluster for good.
};

struct follow_report {
    enum follow_standing standing;
    uint64_t last_epoch, last_index;
    uint32_t rank;  // Decides between equal logs: the lowest leads.
};

enum follow_verdict {
    FOLLOW_WAIT,      // This voter must not lead, as far as the reports show.
    FOLLOW_MAY_LEAD,  // It has every committed chunk, but another voter is a better choice.
    FOLLOW_SHOULD_LEAD,
};

// When a leader may be chosen without proof that it has every committed chunk, while voters are still silent.
enum follow_risk {
    FOLLOW_RISK_NONE,
    FOLLOW_RISK_POWER_LOSS,  // If a majority has lost power. A stream that does not sync promises nothing
                             // then.
    FOLLOW_RISK_ANY,         // If a majority has reported at all. An operator asks for this.
};

// Judges the voter at `position`.
enum follow_verdict follow_judge(const struct follow_report *voters, uint32_t count, uint32_t position,
                                 enum follow_risk risk);
