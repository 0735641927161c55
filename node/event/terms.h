// SPDX-License-Identifier: Apache-2.0
// Values as Erlang prints them. RabbitMQ puts some fields into events and trace files in this form, and the
// programs that read them expect it. Pure functions that append; any thread.
#pragma once
#include "proto/amqp09/table.h"

void term_put_binary(struct buf *to, struct span bytes);  // <<"text">> or <<1,2>>
// One entry of a checked field table, such as {<<"size">>,long,3}.
void term_put_entry(struct buf *to, struct span key, const struct table_value *value);
void term_put_entries(struct buf *to, struct span table);    // A list of such entries.
void term_put_address(struct buf *to, struct span numeric);  // {127,0,0,1}
// A protocol by the name that listings show: {0,9,1} or {'MQTT',{3,1,1}}.
void term_put_protocol(struct buf *to, struct span name);
