// SPDX-License-Identifier: Apache-2.0
// A node starts before the volume of one of its folders is mounted. If it refuses, it must have changed
// nothing. If it runs, it is killed when the volume arrives, and the clients' checks judge what it has done.
#include "tests/sim/node/parts.h"

const char *folders_any(struct sim *s)
{
    static const char *const FOLDERS[] = {"wal", "seg", "meta", "streams"};
    return FOLDERS[rng_below(&s->rng, sizeof(FOLDERS) / sizeof(FOLDERS[0]))];
}

void folders_start_without_one(struct machine *m)
{
    struct sim *s = &m->world->sim;
    assert(!m->missing_folder);
    m->missing_folder = folders_any(s);
    sim_log(s, "fault: node %u lacks %s/", m->number, m->missing_folder);
    sim_disk_unmount(m->disk.medium, m->missing_folder, !sim_chance(s, 3));
    machine_start(m);
    m->may_refuse_start = true;
}

void folders_mount(struct machine *m)
{
    if (m->missing_folder) {
        sim_disk_mount(m->disk.medium, m->missing_folder);
        m->missing_folder = NULL;
    }
}
