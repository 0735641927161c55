// SPDX-License-Identifier: Apache-2.0
// What the holder of a paid message keeps, so that it can be refunded (admission.h).
#pragma once
#include "node/broker/policies/quotas.h"
#include "node/session/rate.h"

struct rate_payment {
    uint64_t bytes;                        // 0: nothing has been paid.
    struct rate_mark marks[QUOTA_OWNERS];  // From before the payment.
};
