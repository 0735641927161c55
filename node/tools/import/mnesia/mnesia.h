// SPDX-License-Identifier: Apache-2.0
// The disk tables of a RabbitMQ node that uses Mnesia, as its next start would recover them.
#pragma once
#include "node/tools/import/files/import_record.h"

// `node` is the node's folder. Every failure is reported.
MUST_USE enum rc mnesia_read(struct import_dir *dir, const char *node, const struct import_record_sink *sink);
// Gives only the counts of plugins' records, if there are any. The delayed-message plugin uses Mnesia beside
// Khepri.
MUST_USE enum rc mnesia_read_plugins(struct import_dir *dir, const char *node,
                                     const struct import_record_sink *sink);
