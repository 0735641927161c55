// SPDX-License-Identifier: Apache-2.0
// Which fields inside a column a listing can be sorted by. It does not depend on the rows, so a key is
// accepted or refused alike in an empty list and in a full one. Any thread.
#pragma once
#include "node/mgmt/table.h"

// `field` is the rest of a dotted key, such as "publish_details.rate" for the column "message_stats".
bool sort_key_has_field(const struct mgmt_op *op, const char *column, const char *field);
