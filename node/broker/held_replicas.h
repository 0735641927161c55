// SPDX-License-Identifier: Apache-2.0
// After a crash, the stored metadata may be behind the log store. A record may then name a replica whose log
// this node has already deleted. If that replica started blank, it would vote as if it had promised nothing.
#pragma once

struct broker;

// Call before the metadata is loaded. A replica of a replicated queue that the stored metadata names, and of
// which nothing is on the disk, is then not started.
void broker_hold_blank_replicas(struct broker *b);
// Call once a read barrier has passed. Starts those replicas that the records still name.
void broker_start_held_replicas(struct broker *b);
