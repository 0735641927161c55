// SPDX-License-Identifier: Apache-2.0
// The files of OTP's disk_log, in which Mnesia keeps its tables and its transaction log.
#pragma once
#include "node/tools/import/files/import_record.h"

enum { DISK_LOG_ITEM_BYTES_MAX = 1 << 30 };

// The item is valid only during the call. A result other than RC_OK ends the reading.
typedef enum rc disk_log_fn(void *ctx, const struct term *item, struct import_place place);

enum disk_log_tail {
    DISK_LOG_WHOLE,        // The file was complete before it got its name.
    DISK_LOG_TORN_NOTED,   // If it was left open, a torn tail is dropped with a note.
    DISK_LOG_TORN_SILENT,  // The same without the note, for a file that is read twice.
};

// Calls `visit` for each item but the log's header. Every failure but RC_NO_FILE is reported.
MUST_USE enum rc disk_log_read(struct import_dir *dir, const char *path, enum disk_log_tail tail,
                               disk_log_fn *visit, void *ctx);
