// SPDX-License-Identifier: Apache-2.0
// Login attempts by address and user name, counted only while an operator asks for it.
//
// Thread: the worker's.
#pragma once
#include "node/base/buf.h"

// Clients choose the names, so the table is bounded. Further sources are counted together in one entry.
enum { LOGIN_SOURCES_MAX = 1000 };

struct login_source {
    char protocol[16];  // As in metrics: "amqp091", "stream", "http".
    char address[64];
    char user[256];
    uint64_t succeeded, failed;
};

struct login_sources {
    bool is_tracking;
    struct buf entries;  // Of struct login_source.
};

// `protocol` may be a name for people, such as "AMQP 0-9-1". Texts that are too long are cut.
void login_sources_count(struct login_sources *s, const char *protocol, const char *address, struct span user,
                         bool has_succeeded);
const struct login_source *login_sources_at(const struct login_sources *s,
                                            size_t i);  // NULL behind the last.
void login_sources_clear(struct login_sources *s);
