// SPDX-License-Identifier: Apache-2.0
// The burst of a connection over loopback, with made-up times.
// links: node/base consensus/peer
#include "consensus/host/net.h"
#include "consensus/peer/pace.h"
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

// qemu-user does not know SIOCOUTQNSD. Over loopback, the unsent bytes are those that the reader lacks.
int ioctl(int fd, unsigned long request, ...)
{
    va_list arguments;
    va_start(arguments, request);
    int *answer = va_arg(arguments, int *);
    va_end(arguments);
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
    return suite_run("pace", t);
}
