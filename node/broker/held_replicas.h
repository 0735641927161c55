// SPDX-License-Identifier: Apache-2.0
// After a crash, the stored metadata may be behind the log store. A record may then name a replica whose log
// this node has already deleted. If that replica started blank, it would vote as if it had promised nothing.
// If damage hides whose log the node has, such a record could also give its replica the log of a successor,
// and the next record would delete it.
#pragma once

struct broker;

// Call before the metadata is loaded. No replica of a durable queue is then started whose log is in doubt, or
// of which nothing is on the disk. A change may be one that is applied again, and a record with one replica
// may have had more since. Only a record that names this run of the node as the first leader is surely new.
void broker_hold_blank_replicas(struct broker *b);
bool broker_holds_blank_replicas(const struct broker *b);
// Call once a read barrier has passed. Starts those replicas that the records still name.
void broker_start_held_replicas(struct broker *b);
