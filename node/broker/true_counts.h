// SPDX-License-Identifier: Apache-2.0
// As in RabbitMQ, a declaration reports zeros for a replicated queue without a majority, and leaves out the
// consumers of a quorum queue that wait behind a single active one. A passive declaration with this boolean
// argument gets the true counts or an error instead. Other brokers ignore it.
#pragma once

#define TRUE_COUNTS_KEY "warren.true-counts"
