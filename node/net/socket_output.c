// SPDX-License-Identifier: Apache-2.0
// Writing a connection's output: runs of memory with one writev each, ranges of files with sendfile.
#include "node/net/client_socket.h"
#include <netinet/tcp.h>

enum {
    OUTPUT_PARTS = 64,            // Of one flush.
    OUTPUT_TURN_BYTES = 1 << 20,  // Then other sockets get their turn.
};

// Shortens the list to what one turn may write.
static int limit_parts(struct output_part *parts, int count)
{
    size_t left = OUTPUT_TURN_BYTES;
    for (int i = 0; i < count; i++) {
        if (parts[i].len >= left) {
            parts[i].len = left;
            return i + 1;
        }
        left -= parts[i].len;
    }
    return count;
}

// Writes the first part, and the memory parts that follow it. Sets `*used` to how many parts those are, or to
// 0 if the socket took less.
static enum rc write_run(struct transport *t, const struct output_part *parts, int count, int *used,
                         size_t *taken)
{
    if (!parts[0].ptr) {
        const enum rc rc = transport_sendfile(t, parts[0].file_fd, parts[0].file_offset, parts[0].len, taken);
        *used = *taken == parts[0].len;
        return rc == RC_OK && *taken == 0 ? RC_IO : rc;  // The file ends before the range does.
    }
    struct iovec iov[OUTPUT_PARTS];
    size_t offered = 0;
    int n = 0;
    for (; n < count && parts[n].ptr; n++) {
        iov[n] = (struct iovec){.iov_base = (void *)parts[n].ptr, .iov_len = parts[n].len};
        offered += parts[n].len;
    }
    const enum rc rc = transport_writev(t, iov, n, taken);
    *used = *taken == offered ? n : 0;
    return rc;
}

// While the socket is corked, a small header shares a packet with the file range that follows it.
static void set_cork(struct client_socket *s, int is_on)
{
    (void)setsockopt(s->transport.fd, IPPROTO_TCP, TCP_CORK, &is_on, sizeof(is_on));  // Only saves packets.
}

bool socket_write_output(struct client_socket *s)
{
    const struct protocol *protocol = s->protocol;
    struct output_part parts[OUTPUT_PARTS];
    const int count = limit_parts(parts, protocol->output(s->connection, parts, OUTPUT_PARTS));
    bool has_files = false;
    for (int i = 0; i < count; i++) {
        has_files |= !parts[i].ptr;
    }
    if (has_files) {
        set_cork(s, 1);
    }
    enum rc rc = RC_OK;
    size_t total = 0;
    for (int at = 0, used = 1; at < count && used > 0 && rc == RC_OK; at += used) {
        size_t taken = 0;
        rc = write_run(&s->transport, parts + at, count - at, &used, &taken);
        total += taken;
    }
    if (has_files) {
        set_cork(s, 0);
    }
    if (total > 0) {
        protocol->output_taken(s->connection, total);
    }
    s->has_output_left = protocol->has_output(s->connection);
    return rc == RC_OK || rc == RC_PENDING;
}

void client_socket_acknowledge(struct client_socket *socket)
{
    const int is_on = 1;
    (void)setsockopt(socket->transport.fd, IPPROTO_TCP, TCP_QUICKACK, &is_on,
                     sizeof(is_on));  // Only saves time.
}
