// SPDX-License-Identifier: Apache-2.0
// mincore(2) answers only for a mapping. That is never touched, so asking reads nothing.
#include "node/base/file_cache.h"
#include "node/base/minmax.h"
#include <sys/mman.h>
#include <unistd.h>

enum { PAGES_MAX = 512 };

bool file_cache_lacks(int fd, uint64_t offset, size_t len)
{
    const size_t page_bytes = (size_t)sysconf(_SC_PAGESIZE), lead = offset % page_bytes;
    len = min_size(lead + len, PAGES_MAX * page_bytes);
    void *map = mmap(NULL, len, PROT_NONE, MAP_SHARED, fd, (off_t)(offset - lead));
    if (map == MAP_FAILED) {
        return false;
    }
    unsigned char present[PAGES_MAX];
    bool lacks = false;
    if (mincore(map, len, present) == 0) {
        for (size_t page = 0; page < len / page_bytes; page++) {
            lacks |= !(present[page] & 1);
        }
    }
    munmap(map, len);
    return lacks;
}
