// SPDX-License-Identifier: Apache-2.0
// Keeps root from leaving files that the node's own user cannot use.
#pragma once
#include <sys/stat.h>

// Looks at the directory, or at the nearest one above it that exists.
bool data_owner_stat_nearest(const char *dir, struct stat *out);

// If this process is root and `dir` belongs to another user, all files that it creates from now on belong to
// that user and the directory's group. A directory that does not exist yet counts as the nearest one above
// it. Call it before any thread is started. Returns 0, or the system's error number.
int data_owner_adopt(const char *dir);
