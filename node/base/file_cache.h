// SPDX-License-Identifier: Apache-2.0
// What the page cache holds of a file. Thread: any that may block.
#pragma once
#include <stddef.h>
#include <stdint.h>

// Whether some page of these bytes is known not to be cached. Only the first 512 pages are looked at. It is
// false if the system does not tell.
bool file_cache_lacks(int fd, uint64_t offset, size_t len);
