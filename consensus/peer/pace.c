// SPDX-License-Identifier: Apache-2.0
// If the kernel refuses bytes or has unsent ones, the link sets the rate, and the burst follows that.
// Otherwise the burst itself may be the limit, and it grows.
#include "consensus/peer/pace.h"
#include "consensus/host/net.h"
#include "node/base/minmax.h"
#include <linux/sockios.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/ioctl.h>

enum {
    // Several bursts are queued before the first measurement, and cannot be taken back on a narrow link. A
    // busy wide link outgrows this in one period.
    FIRST_BURST = 64 << 10,
    // A bridge's burst sets a TCP window, and a small one would cost an occasional large message round trips.
    FIRST_BRIDGE_BURST = 256 << 10,
    BURST_MS = 10,
    PERIOD_MS = 50,
    WINDOW_BURSTS = 4,
    IDLE_MS = 250,  // Bytes that were spread over a longer time are no reason to grow.
};

void pace_init(struct pace *p, uint64_t taken)
{
    *p = (struct pace){.burst = FIRST_BURST, .sent = taken};
}

void pace_init_bridge(struct pace *p)
{
    *p = (struct pace){.burst = FIRST_BRIDGE_BURST};
}

size_t pace_unsent(int fd)
{
    int unsent = 0;
    return ioctl(fd, SIOCOUTQNSD, &unsent) == 0 ? (size_t)unsent : 0;
}

static size_t next_burst(const struct pace *p, uint64_t bytes, uint64_t elapsed_ms, size_t unsent)
{
    uint64_t measured = bytes * BURST_MS / elapsed_ms;
    if (bytes == 0) {
        return p->burst;
    }
    if (unsent == 0 && !p->was_refused) {
        return bytes >= p->burst && elapsed_ms < IDLE_MS ? max_u64(2 * p->burst, measured) : p->burst;
    }
    if (unsent == 0) {
        // Either all of the socket's buffer is in flight, or this thread writes seldom and needs large
        // writes. What the kernel already held at the last measurement came from none of them.
        const uint64_t written = bytes - min_u64(bytes, p->unsent);
        measured = max_u64(measured, written / p->writes * 5 / 4);
    }
    const uint64_t periods = elapsed_ms / PERIOD_MS;
    return (p->burst + periods * measured) / (1 + periods);
}

void pace_measure_write(struct pace *p, int fd, uint64_t taken, bool is_leftover, uint64_t now_ms)
{
    p->writes++;
    p->was_refused |= is_leftover;
    if (now_ms < p->measured_ms + PERIOD_MS) {
        return;
    }
    const size_t unsent = pace_unsent(fd);
    const uint64_t bytes = taken - min_u64(taken, p->sent + unsent);  // TLS adds to what is unsent.
    const size_t burst = next_burst(p, bytes, now_ms - p->measured_ms, unsent);
    p->writes = 0;
    p->was_refused = false;
    p->burst = min_size(max_u64(burst, NET_BURST_MIN), NET_BURST_MAX);
    p->sent += bytes;
    p->unsent = unsent;
    p->measured_ms = now_ms;
    if (p->unsent_max != p->burst) {
        const unsigned most = (unsigned)p->burst;
        p->unsent_max = p->burst;
        // If this fails, small frames only wait longer.
        (void)setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &most, sizeof(most));
    }
}

void pace_measure(struct pace *p, const struct output *o, int fd, uint64_t now_ms)
{
    if (output_bytes(o) > 0) {
        pace_measure_write(p, fd, o->taken, output_bytes(o) > o->pieces_bytes, now_ms);
    }
}

// If the window is what limits the rate, nothing stays unsent, and it grows with the burst. Unlike SO_RCVBUF,
// the clamp leaves the kernel free to enlarge the buffer. If a call fails, small frames only wait longer.
void pace_limit_source(const struct pace *p, int source_fd)
{
    int segment = 0;
    socklen_t len = sizeof(segment);
    (void)getsockopt(source_fd, IPPROTO_TCP, TCP_MAXSEG, &segment, &len);
    const unsigned window = WINDOW_BURSTS * (unsigned)max_u64(p->burst, (uint64_t)segment);
    (void)setsockopt(source_fd, IPPROTO_TCP, TCP_WINDOW_CLAMP, &window, sizeof(window));
}
