// SPDX-License-Identifier: Apache-2.0
// What a start does about RabbitMQ's data on the node's volume (docs/reference/importing.md): it refuses,
// imports, or remembers an earlier import. This only decides, and node/server/boot_import.h acts.
#pragma once
#include "node/config/loader.h"

// A folder in the data directory. It outlasts a reset, so that a node imports only once.
#define IMPORT_FOLDER "rabbitmq-import"
// The record of an import has the first name while the node's data is partial, and then gets the second.
#define IMPORT_UNFINISHED "unfinished"
#define IMPORT_FINISHED "finished"

// Sets `import.source` and `import.record` if this start is to import. The paths and peers must be known.
MUST_USE enum rc derive_import(struct loader *l);
