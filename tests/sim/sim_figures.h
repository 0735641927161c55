// SPDX-License-Identifier: Apache-2.0
// Named sums for the simulator's report.
#pragma once
#include <assert.h>
#include <stdint.h>
#include <string.h>

enum { SIM_FIGURES_MAX = 160 };

// The names are string literals, so they are also valid in the parent of the process that has counted.
struct sim_figures {
    struct sim_figure {
        const char *name;
        uint64_t value;
    } all[SIM_FIGURES_MAX];
    uint32_t count;
};

static inline void sim_figures_add(struct sim_figures *f, const char *name, uint64_t amount)
{
    uint32_t at = 0;
    while (at < f->count && f->all[at].name != name && strcmp(f->all[at].name, name) != 0) {
        at++;
    }
    if (at == f->count) {
        assert(f->count < SIM_FIGURES_MAX);
        f->all[f->count++] = (struct sim_figure){.name = name};
    }
    f->all[at].value += amount;
}

static inline uint64_t sim_figures_get(const struct sim_figures *f, const char *name)
{
    for (uint32_t at = 0; at < f->count; at++) {
        if (strcmp(f->all[at].name, name) == 0) {
            return f->all[at].value;
        }
    }
    return 0;
}
