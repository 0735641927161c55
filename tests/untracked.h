// SPDX-License-Identifier: Apache-2.0
// Hides a function from ThreadSanitizer.
#pragma once

// Clang records the frames even of a function whose accesses it does not check.
#if defined(__clang__) && defined(__SANITIZE_THREAD__)
#define UNTRACKED __attribute__((disable_sanitizer_instrumentation, noinline))
#else
#define UNTRACKED __attribute__((no_sanitize_thread))
#endif
