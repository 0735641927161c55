// SPDX-License-Identifier: Apache-2.0
#pragma once

struct mgmt_request;

// Whether this is the command for which a lone node with older, held data waits (node/cluster/level.c). It
// runs although the node is not up.
bool feature_flag_is_awaited(struct mgmt_request *r);
