// SPDX-License-Identifier: Apache-2.0
// Finds the system's file of certificate authorities. The libraries in the portable archive know only the
// place that it has on the system that built them. Any thread that may wait for a disk.
#pragma once

// Returns the file to use in place of a library's `built_in` one, as a static text. Returns NULL if that
// one exists or is NULL, or if the system has none.
const char *ca_file_instead_of(const char *built_in);
