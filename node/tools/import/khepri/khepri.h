// SPDX-License-Identifier: Apache-2.0
// The metadata of a RabbitMQ node that uses Khepri, as its next start would recover it.
#pragma once
#include "node/tools/import/files/import_record.h"

// `node` is the node's folder. Every failure is reported.
MUST_USE enum rc khepri_read(struct import_dir *dir, const char *node, const struct import_record_sink *sink);
