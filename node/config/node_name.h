// SPDX-License-Identifier: Apache-2.0
// What a node's name means on this host, and the name under which RabbitMQ's users look for it. Any thread.
#pragma once
#include <stdint.h>

struct node_name {
    char text[UINT8_MAX + 1];
};

struct node_name node_name_own_host(void);
// Whether the part of NAME@HOST behind the @ is this host, by its short or full name, as
// localhost, or by one of its IPv4 addresses.
bool node_name_is_on_this_host(const char *name);
// A node that nobody has named is rabbit@HOST in RabbitMQ and warren@HOST here. Given the first, this gives
// the second. It returns false for any other name.
bool node_name_from_rabbitmq(const char *name, struct node_name *out);
// Gives warren@HOST for rabbit@HOST, and the reverse. It returns false for any other name.
bool node_name_other_form(const char *name, struct node_name *out);
