// SPDX-License-Identifier: Apache-2.0
// The burst of a connection over loopback, with made-up times.
// links: node/base consensus/peer
#include "consensus/host/net.h"
#include "consensus/peer/pace.h"
#include "node/base/minmax.h"
#include "tests/unit/suite.h"
#include <linux/sockios.h>
#include <netinet/in.h>
#include <stdarg.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

static int writer, reader;
static struct pace pace;
static uint64_t taken, received;
static char bytes[64 << 10];

// A link that stands in for the socket's, while `rate` is not 0.
static struct {
    uint64_t rate;  // Bytes in a ms.
    uint64_t now_ms;
    uint64_t unsent, lane;  // What waits in the kernel, and before it.
} model;

// qemu-user does not know SIOCOUTQNSD. Over loopback, the unsent bytes are those that the reader lacks.
int ioctl(int fd, unsigned long request, ...)
{
    va_list arguments;
    va_start(arguments, request);
    int *answer = va_arg(arguments, int *);
    va_end(arguments);
    if (model.rate > 0 && request == SIOCOUTQNSD) {
        *answer = (int)model.unsent;
        return 0;
    }
    const int result = (int)syscall(SYS_ioctl, fd, request, answer);
    if (result == 0 || request != SIOCOUTQNSD || fd != writer) {
        return result;
    }
    int unread = 0;
    ck_assert_int_eq(syscall(SYS_ioctl, reader, FIONREAD, &unread), 0);
    *answer = (int)(taken - received) - unread;
    return 0;
}

static void set_up(void)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof(address);
    const int listener = socket(AF_INET, SOCK_STREAM, 0);
    writer = socket(AF_INET, SOCK_STREAM, 0);
    ck_assert_int_ge(listener, 0);
    ck_assert_int_ge(writer, 0);
    ck_assert_int_eq(bind(listener, (struct sockaddr *)&address, len), 0);
    ck_assert_int_eq(listen(listener, 1), 0);
    ck_assert_int_eq(getsockname(listener, (struct sockaddr *)&address, &len), 0);
    ck_assert_int_eq(connect(writer, (struct sockaddr *)&address, len), 0);
    reader = accept(listener, NULL, NULL);
    ck_assert_int_ge(reader, 0);
    close(listener);
    taken = received = 0;
    memset(&model, 0, sizeof(model));
    pace_init(&pace, 0);
}

static void tear_down(void)
{
    close(writer);
    close(reader);
}

static void fill_socket(void)
{
    for (ssize_t n; (n = send(writer, bytes, sizeof(bytes), MSG_DONTWAIT)) > 0;) {
        taken += (uint64_t)n;
    }
}

static void drain_socket(void)
{
    while (received < taken) {
        const ssize_t n = recv(reader, bytes, sizeof(bytes), 0);
        ck_assert_int_gt(n, 0);
        received += (uint64_t)n;
    }
}

// For 2 s, a thread fills the lane up to a burst in every turn, with at most `offered` bytes for each ms.
// Returns the bytes that the link has carried in a ms.
static uint64_t flood(uint64_t rate, uint64_t offered, uint64_t turn_ms)
{
    const uint64_t duration_ms = 2000;
    uint64_t carried = 0;
    model.rate = rate;
    for (const uint64_t end_ms = model.now_ms + duration_ms; model.now_ms < end_ms; model.now_ms += turn_ms) {
        const uint64_t added = min_u64(offered * turn_ms, pace.burst - min_u64(pace.burst, model.lane));
        const struct output output = {.rest.len = model.lane, .pieces_bytes = added, .taken = taken};
        model.lane += added;
        pace_measure(&pace, &output, writer, model.now_ms);
        const uint64_t written = min_u64(model.lane, pace.burst - min_u64(pace.burst, model.unsent));
        model.lane -= written;
        taken += written;
        const uint64_t sent = min_u64(model.unsent + written, rate * turn_ms);
        model.unsent = model.unsent + written - sent;
        carried += sent;
    }
    return carried / duration_ms;
}

enum { GBIT = 125000 };

START_TEST(a_wide_link_keeps_its_rate_however_long_the_turns_are)
{
    static const uint64_t CASES[][2] = {{GBIT, 2},  {GBIT, 4},      {GBIT, 8},     {GBIT / 4, 5},
                                        {GBIT, 10}, {10 * GBIT, 1}, {10 * GBIT, 2}};
    const uint64_t rate = CASES[_i][0], turn_ms = CASES[_i][1];
    flood(rate, 2 * rate, turn_ms);
    ck_assert_uint_ge(flood(rate, 2 * rate, turn_ms), rate * 97 / 100);
}
END_TEST

START_TEST(a_backlog_that_leaves_the_kernel_slowly_does_not_enlarge_the_burst)
{
    fill_socket();
    pace_measure_write(&pace, writer, taken, true, 10000);
    ck_assert_uint_eq(pace.burst, NET_BURST_MIN);
    drain_socket();
    pace_measure_write(&pace, writer, taken, true, 100000);
    ck_assert_uint_eq(pace.burst, NET_BURST_MIN);
}
END_TEST

START_TEST(a_thread_that_writes_seldom_gets_a_burst_as_large_as_its_writes)
{
    fill_socket();
    drain_socket();
    pace_measure_write(&pace, writer, taken, true, 1000);
    ck_assert(pace.burst >= taken || pace.burst == NET_BURST_MAX);
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("pace");
    tcase_set_timeout(t, 60);
    tcase_add_checked_fixture(t, set_up, tear_down);
    tcase_add_test(t, a_backlog_that_leaves_the_kernel_slowly_does_not_enlarge_the_burst);
    tcase_add_test(t, a_thread_that_writes_seldom_gets_a_burst_as_large_as_its_writes);
    tcase_add_loop_test(t, a_wide_link_keeps_its_rate_however_long_the_turns_are, 0, 7);
    return suite_run("pace", t);
}
