// SPDX-License-Identifier: Apache-2.0
// Giving free pages back (mem_trim) without a worker doing it. After a large listing it takes 100 ms or more.
//
// Thread: any.
#pragma once

// Asks for a trim. In a program where no thread calls trim_if_asked, it trims at once.
void trim_ask(void);
// A thread that may block calls this regularly.
void trim_if_asked(void);

// Whether the process is so near its memory alarm that caches should give way. It is false until it is set.
bool trim_is_memory_short(void);
void trim_set_memory_short(bool is_short);
