// SPDX-License-Identifier: Apache-2.0
// The fortified forms of the simulated system calls, which would otherwise reach the real kernel. The
// compiler and the version of glibc decide which calls take these forms.
#undef _FORTIFY_SOURCE  // The calls below must stay plain.
#include <assert.h>
#include <fcntl.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

// NOLINTBEGIN(bugprone-reserved-identifier)
int __open_2(const char *path, int flags);
int __openat_2(int dir, const char *name, int flags);
int __poll_chk(struct pollfd *fds, nfds_t count, int timeout_ms, size_t room);
ssize_t __read_chk(int fd, void *to, size_t len, size_t room);
ssize_t __pread_chk(int fd, void *to, size_t len, off_t offset, size_t room);
ssize_t __recv_chk(int fd, void *to, size_t len, size_t room, int flags);
int __gethostname_chk(char *name, size_t len, size_t room);

int __open_2(const char *path, int flags)
{
    return open(path, flags);
}

int __openat_2(int dir, const char *name, int flags)
{
    return openat(dir, name, flags);
}

int __poll_chk(struct pollfd *fds, nfds_t count, int timeout_ms, size_t room)
{
    assert(count <= room / sizeof(*fds));
    return poll(fds, count, timeout_ms);
}

ssize_t __read_chk(int fd, void *to, size_t len, size_t room)
{
    assert(len <= room);
    return read(fd, to, len);
}

ssize_t __pread_chk(int fd, void *to, size_t len, off_t offset, size_t room)
{
    assert(len <= room);
    return pread(fd, to, len, offset);
}

ssize_t __recv_chk(int fd, void *to, size_t len, size_t room, int flags)
{
    assert(len <= room);
    return recv(fd, to, len, flags);
}

int __gethostname_chk(char *name, size_t len, size_t room)
{
    assert(len <= room);
    return gethostname(name, len);
}
// NOLINTEND(bugprone-reserved-identifier)
