// SPDX-License-Identifier: Apache-2.0
// The files that traces write, in the directory tracing.dir. Thread: worker 0, which never waits for
// them.
#pragma once
#include "node/event/tracing.h"
#include "node/mgmt/operation.h"

enum { TRACE_FILES_MAX = 32 };  // With more, no trace starts a new file.

bool trace_files_are_enabled(struct mgmt_request *r);  // If not, it has answered.
bool trace_name_is_valid(const char *name);            // NAME.log is then a file inside the directory.
// Makes the directory and the file of a trace, or proves that it can be appended to. It calls `next`, or else
// answers the request.
void trace_file_make(struct mgmt_request *r, const char *name, void (*next)(struct mgmt_request *r));
void trace_file_write(struct trace *t, struct buf *records);  // The sink of such a trace.
