// SPDX-License-Identifier: Apache-2.0
// Where the variables of a node begin and end. image.ld puts them between these markers.
#include "tests/sim/node/kernel.h"

#define MARKER(place) __attribute__((section(place), aligned(64)))

MARKER(".data.image_first") uint8_t first_global = 1;
MARKER(".data.image_last") uint8_t last_global = 1;
MARKER(".tdata.image_first") _Thread_local uint8_t first_thread_local = 1;
MARKER(".tdata.image_last") _Thread_local uint8_t last_thread_local = 1;

struct image_range image_globals(void)
{
    return (struct image_range){&first_global, &last_global};
}

struct image_range image_thread_locals(void)
{
    return (struct image_range){&first_thread_local, &last_thread_local};
}
