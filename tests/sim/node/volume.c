// SPDX-License-Identifier: Apache-2.0
#include "tests/sim/node/volume.h"
#include "tests/sim/node/parts.h"

void world_mount_volume(struct world *w, const char *folder)
{
    w->volume = folder;
}

void world_slow_volume(struct world *w, uint32_t node, uint64_t sync_extra_ns)
{
    assert(w->volume);
    machine_of(w, node)->slowness.volume_extra_ns = sync_extra_ns;
}

bool kernel_is_on_volume(const char *path)
{
    const char *folder = thread_machine()->world->volume;
    return folder && span_equal(span_of(path, strcspn(path, "/")), span_str(folder));
}

void kernel_await_volume(const char *path)
{
    const uint64_t extra_ns = thread_machine()->slowness.volume_extra_ns;
    if (extra_ns > 0 && kernel_is_on_volume(path)) {
        kernel_sleep(extra_ns);
    }
}
