// SPDX-License-Identifier: Apache-2.0
// The engine of streams: replicas follow the log of a leader that is chosen outside
// (consensus/leader_choice.h).
//
// It differs from the general contract of consensus.h in these points:
// - epoch_granted with leader 0 fences the replica, which then accepts nothing until the same epoch is
// granted
//   again with a leader. Members change only with the epoch, so there are no configuration entries.
// - `durable` means stored as the stream's sync setting demands.
// - In MSG_APPEND, `hint_index` is the leader's last index and `acked` is 1 if a reply is wanted at once.
// - SEND_SNAPSHOT tells a follower to drop its log and continue behind `msg.index`. Nothing is transferred.
// - The leader always wins a conflict, even below the follower's commit index. That can only happen after a
//   majority has lost stored chunks.
#pragma once
#include "consensus/consensus.h"

extern const struct consensus_ops follow_ops;
