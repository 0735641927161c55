// SPDX-License-Identifier: Apache-2.0
// A replicated queue without a majority is declared with counts of zero, as in RabbitMQ. A passive
// declaration with this boolean argument gets the true counts or an error instead. Other brokers ignore it.
#pragma once

#define TRUE_COUNTS_KEY "warren.true-counts"
