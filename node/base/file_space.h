// SPDX-License-Identifier: Apache-2.0
// Gives a file its blocks by writing zeros, for file systems without fallocate. Blocks for the disk.
#pragma once
#include <stdint.h>

// Both return 0 or an errno. Nobody else may write to the file meanwhile.
int file_space_write_zeros(int fd, uint64_t from, uint64_t to);
// Fills the holes in the first `bytes`, and makes the file that long if it is shorter. Its content stays.
int file_space_fill(int fd, uint64_t bytes);
