// SPDX-License-Identifier: Apache-2.0
// The rule by which a stream's next leader is chosen, as a pure function of what its voters report.
//
// A voter reports after it has been fenced, so its log can no longer grow. Every committed chunk is on a
// majority, so a log that is not behind those of a majority has them all, provided that none of that majority
// has lost chunks. docs/internals/stream-internals.md explains the exceptions.
#pragma once
#include "consensus/quorum.h"
#include <stdint.h>

enum voter_standing {
    VOTER_SILENT,      // It has not reported.
    VOTER_COMPLETE,    // It holds everything that it ever acknowledged.
    VOTER_INCOMPLETE,  // It may have lost some of that, to a power loss or a wiped disk.
    VOTER_GONE,        // Its node has left the cluster for good.
};

struct voter_report {
    enum voter_standing standing;
    uint64_t last_epoch, last_index;
    uint32_t rank;  // Decides between equal logs: the lowest leads.
};

enum voter_verdict {
    VOTER_WAIT,      // This voter must not lead, as far as the reports show.
    VOTER_MAY_LEAD,  // It has every committed chunk, but another voter is a better choice.
    VOTER_SHOULD_LEAD,
};

// When a leader may be chosen without proof that it has every committed chunk, while voters are still silent.
enum choice_risk {
    CHOICE_RISK_NONE,
    CHOICE_RISK_POWER_LOSS,  // If a majority has lost power. A stream that does not sync promises nothing
                             // then.
    CHOICE_RISK_ANY,         // If a majority has reported at all. An operator asks for this.
};

// Judges the voter at `position`.
enum voter_verdict leader_choice_judge(const struct quorum *q, const struct voter_report *voters,
                                       uint32_t count, uint32_t position, enum choice_risk risk);
