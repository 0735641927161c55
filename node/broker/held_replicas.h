// SPDX-License-Identifier: Apache-2.0
// After a crash, the stored metadata may be behind the log store. A record may then name a replica whose log
// this node has already deleted. If that replica started blank, it would vote as if it had promised nothing.
// If damage hides whose log the node has, such a record could also give its replica the log of a successor,
// and the next record would delete it.
#pragma once

struct broker;

// Call before the metadata is loaded. A replica of a replicated queue of which nothing is on the disk is then
// not started, since a record that arrives as a change may be one that is applied again. The exception is a
// record that names this run of the node as the first leader. No replica whose log is in doubt is started.
void broker_hold_blank_replicas(struct broker *b);
// Call once a read barrier has passed. Starts those replicas that the records still name.
void broker_start_held_replicas(struct broker *b);
