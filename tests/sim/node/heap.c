// SPDX-License-Identifier: Apache-2.0
// A heap for each node, which is emptied when its process dies.
//
// It lies at the same address in every run, and keeps its pages, so that a start costs no page faults. The
// front of a block is overwritten when it is handed out and when it is freed: reading it then gives nonsense,
// and the same nonsense in every run. Under AddressSanitizer, blocks come from malloc and are only listed.
#include "node/base/minmax.h"
#include "tests/sim/node/parts.h"
#include <malloc.h>
#include <stdlib.h>
#include <sys/mman.h>

#ifdef __SANITIZE_ADDRESS__

struct heap {
    struct map blocks;  // By address.
};

struct heap *heap_of_node(uint32_t node)
{
    static struct heap heaps[WORLD_NODES_MAX];
    struct heap *h = &heaps[node - 1];
    if (map_count(&h->blocks) == 0) {
        map_deinit(&h->blocks);
        map_init_u64(&h->blocks);
    }
    return h;
}

void heap_clear(struct heap *h)
{
    uint32_t pos = 0;
    for (void *block; (block = map_next(&h->blocks, &pos, NULL, NULL)) != NULL;) {
        free(block);
    }
    map_deinit(&h->blocks);
    map_init_u64(&h->blocks);
}

size_t world_heap_bytes(struct world *w, uint32_t node)
{
    size_t bytes = 0;
    uint32_t pos = 0;
    for (void *block; (block = map_next(&machine_of(w, node)->heap->blocks, &pos, NULL, NULL)) != NULL;) {
        bytes += malloc_usable_size(block);
    }
    return bytes;
}

static void *listed(void *block)
{
    if (thread_machine()) {
        map_put(&thread_machine()->heap->blocks, (uintptr_t)block, block);
    }
    return block;
}

static void *unlisted(void *block)
{
    if (thread_machine() && block) {
        map_remove(&thread_machine()->heap->blocks, (uintptr_t)block);
    }
    return block;
}

void *kernel_alloc(size_t bytes, size_t alignment)
{
    return listed(mem_alloc_aligned(bytes, alignment));
}

void *kernel_realloc(void *ptr, size_t bytes)
{
    return listed(mem_realloc(unlisted(ptr), bytes));
}

void kernel_free(void *ptr)
{
    free(unlisted(ptr));
}

#else

#define HEAP_BYTES (UINT64_C(1) << 30)
#define FIRST_HEAP_ADDRESS UINT64_C(0x4000000000)

enum {
    GRAIN = 16,
    SMALL_BYTES = 1024,  // Up to here, classes are a grain apart. Above, there are four to each doubling.
    CLASSES = SMALL_BYTES / GRAIN + 4 * 21,
    OVERWRITTEN_BYTES = 256,
    IN_USE = 0x55534544,
};

// Stands right before the bytes of a block.
struct header {
    uint32_t mark;
    uint32_t class;
    uint32_t bytes;   // That the owner may use.
    uint32_t offset;  // From the start of the block to the owner's bytes.
};

struct heap {
    uint8_t *base;
    size_t used;
    size_t live_bytes;
    void *free_blocks[CLASSES];  // Each starts with a pointer to the next.
};

static struct heap heaps[WORLD_NODES_MAX];

struct heap *heap_of_node(uint32_t node)
{
    struct heap *h = &heaps[node - 1];
    if (!h->base) {
        h->base = mmap((void *)(FIRST_HEAP_ADDRESS + node * HEAP_BYTES), HEAP_BYTES, PROT_READ | PROT_WRITE,
                       MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
        assert(h->base != MAP_FAILED);
    }
    return h;
}

void heap_clear(struct heap *h)
{
    *h = (struct heap){.base = h->base};
}

size_t world_heap_bytes(struct world *w, uint32_t node)
{
    return machine_of(w, node)->heap->live_bytes;
}

static struct heap *heap_holding(const void *ptr)
{
    for (struct heap *h = heaps; h < heaps + WORLD_NODES_MAX; h++) {
        if (h->base && (uintptr_t)ptr - (uintptr_t)h->base < HEAP_BYTES) {
            return h;
        }
    }
    return NULL;
}

// Rounds `*bytes` up to the size of its class.
static uint32_t class_of(size_t *bytes)
{
    if (*bytes <= SMALL_BYTES) {
        *bytes = (*bytes + GRAIN - 1) / GRAIN * GRAIN;
        return (uint32_t)(*bytes / GRAIN) - 1;
    }
    const uint32_t shift = (uint32_t)(63 - __builtin_clzll(*bytes - 1)) - 2;
    const size_t steps = ((*bytes - 1) >> shift) + 1;  // From 5 to 8.
    *bytes = steps << shift;
    return SMALL_BYTES / GRAIN + (shift - 8) * 4 + (uint32_t)steps - 5;
}

void *kernel_alloc(size_t bytes, size_t alignment)
{
    if (!thread_machine()) {
        return mem_alloc_aligned(bytes, alignment);
    }
    struct heap *h = thread_machine()->heap;
    size_t size = min_size(bytes, HEAP_BYTES) + max_size(alignment, sizeof(struct header));
    const uint32_t class = class_of(&size);
    uint8_t *block = h->free_blocks[class];
    if (block) {
        memcpy(&h->free_blocks[class], block, sizeof(void *));
    } else if (size <= HEAP_BYTES - h->used) {
        block = h->base + h->used;
        h->used += size;
    } else {
        kernel_panic("runs out of memory when it asks for %zu bytes", bytes);
    }
    const size_t offset =
        sizeof(struct header) + (-((uintptr_t)block + sizeof(struct header)) & (alignment - 1));
    struct header *header = (struct header *)(void *)(block + offset) - 1;
    *header = (struct header){IN_USE, class, (uint32_t)(size - offset), (uint32_t)offset};
    h->live_bytes += header->bytes;
    return memset(block + offset, 0xaa, min_size(header->bytes, OVERWRITTEN_BYTES));
}

static struct header *header_of(void *ptr)
{
    struct header *header = (struct header *)ptr - 1;
    if (header->mark != IN_USE) {
        kernel_panic("frees memory twice, or has written beyond a block");
    }
    return header;
}

void kernel_free(void *ptr)
{
    struct heap *h = heap_holding(ptr);
    if (!h) {
        free(ptr);
        return;
    }
    struct header *header = header_of(ptr);
    const uint32_t class = header->class;
    uint8_t *block = (uint8_t *)ptr - header->offset;
    memset(ptr, 0xdd, min_size(header->bytes, OVERWRITTEN_BYTES));
    h->live_bytes -= header->bytes;
    header->mark = 0;
    memcpy(block, &h->free_blocks[class], sizeof(void *));
    h->free_blocks[class] = block;
}

void *kernel_realloc(void *ptr, size_t bytes)
{
    if (!ptr) {
        return kernel_alloc(bytes, GRAIN);
    }
    if (!heap_holding(ptr)) {
        return mem_realloc(ptr, bytes);
    }
    const size_t had = header_of(ptr)->bytes;
    if (bytes <= had && bytes >= had / 2) {
        return ptr;
    }
    void *moved = memcpy(kernel_alloc(bytes, GRAIN), ptr, min_size(had, bytes));
    kernel_free(ptr);
    return moved;
}

#endif
