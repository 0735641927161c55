// SPDX-License-Identifier: Apache-2.0
// An LD_PRELOAD library that counts the bytes which a process copies with memcpy and memmove.
//
// The count is the first eight bytes of the file COPIES_DIR/copied.PID. It leaves out short copies that the
// compiler has inlined, and those inside the kernel and realloc.
#undef _FORTIFY_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

static _Atomic uint64_t early_count;
static _Atomic uint64_t *count = &early_count;

// Other libraries may copy before this one has started.
static void *move_early(void *to, const void *from, size_t bytes)
{
    volatile uint8_t *target = to;
    const uint8_t *source = from;
    for (size_t i = 0; i < bytes; i++) {
        const size_t at = (uintptr_t)to < (uintptr_t)from ? i : bytes - 1 - i;
        target[at] = source[at];
    }
    return to;
}

static void *(*move)(void *to, const void *from, size_t bytes) = move_early;

__attribute__((constructor)) static void start(void)
{
    char path[4096];
    snprintf(path, sizeof(path), "%s/copied.%d", getenv("COPIES_DIR"), (int)getpid());
    const int fd = open(path, O_RDWR | O_CREAT, 0600);
    if (fd < 0 || ftruncate(fd, sizeof(*count)) != 0) {
        abort();
    }
    count = mmap(NULL, sizeof(*count), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (count == MAP_FAILED) {
        abort();
    }
    close(fd);
    move = dlsym(RTLD_NEXT, "memmove");
}

void *memmove(void *to, const void *from, size_t bytes)
{
    atomic_fetch_add_explicit(count, bytes, memory_order_relaxed);
    return move(to, from, bytes);
}

void *__memmove_chk(void *to, const void *from, size_t bytes, size_t capacity)
{
    if (bytes > capacity) {
        abort();
    }
    return memmove(to, from, bytes);
}

void *memcpy(void *to, const void *from, size_t bytes) __attribute__((alias("memmove")));
void *__memcpy_chk(void *to, const void *from, size_t bytes, size_t capacity)
    __attribute__((alias("__memmove_chk")));
