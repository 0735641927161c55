// SPDX-License-Identifier: Apache-2.0
// Where the source broker is and how to log in, from the command line and the environment.
#pragma once
#include "node/tools/ctl/arguments.h"

// The strings are owned. Only `password` holds the password.
struct address {
    char *http;  // The base URL, without a user and without a slash at its end.
    char *user, *password;
    char *amqp_host;
    int amqp_port;  // 0 until it is known.
    bool is_https, is_amqps;
    const char *ca_file;  // Borrowed. NULL means the system's certificates.
    uint32_t timeout_ms;  // For each single answer.
};

// Returns an error answer or NULL. No error quotes a URL. Call address_deinit in either case.
json_t *address_init(struct address *a, const struct command *c);
void address_deinit(struct address *a);
// Takes the AMQP port from the source's /api/overview, unless --amqp gave it. Returns an error or NULL.
json_t *address_find_amqp(struct address *a, json_t *overview);
// Overwrites the passwords of URLs in the arguments, which other users of the host can read.
void address_hide_passwords(char **argv);
