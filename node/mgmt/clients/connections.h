// SPDX-License-Identifier: Apache-2.0
// How connections and channels are named in rows. Any thread; each function gives a new reference.
#pragma once
#include "node/mgmt/listing.h"

// What stands for the Erlang process id of a connection in RabbitMQ's listings.
json_t *connection_pid(const char *node, uint32_t worker, uint64_t id);
// The columns of list_connections.
json_t *connection_row(const struct mgmt_rows *out, const struct session *s);
// A channel's pid, name, number, user and node, with its connection's name and peer address.
json_t *channel_identity(const struct mgmt_rows *out, const struct channel_info *info);
// Adds the name that the client has given its connection, if any. It is cut at 255 bytes, since each of the
// connection's consumers repeats it.
void set_user_provided_name(json_t *row, const struct session *s);
