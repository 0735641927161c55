// SPDX-License-Identifier: Apache-2.0
// Global parameters that stand for what a RabbitMQ was without storing it: its version and its default name.
// They affect every client, so only a cluster without queues takes them, and none replaces a setting.
#pragma once
#include "node/mgmt/definitions/definitions.h"

#define IMPLIED_PARAMETER_MARK "is_implied"

struct node_config;

// Any thread. Returns false if the document has that parameter already.
bool implied_parameters_add(json_t *document, const char *name, const char *value);
bool implied_parameters_include(json_t *entry);
// Worker 0. Takes those that do not apply out of a prepared document, and warns of the differences that
// remain.
void implied_parameters_choose(struct broker *b, const struct node_config *settings, json_t *document,
                               json_t *warnings);
