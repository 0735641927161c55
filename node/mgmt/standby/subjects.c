// SPDX-License-Identifier: Apache-2.0
// The table of what a standby copies (subject.h).
#include "node/mgmt/standby/queues.h"

static const struct standby_subject *const subjects[] = {
    &standby_queues_subject,
    NULL,
};

const struct standby_subject *standby_subject_at(uint32_t number)
{
    assert(number < sizeof(subjects) / sizeof(subjects[0]));
    return subjects[number];
}
