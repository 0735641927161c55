// SPDX-License-Identifier: Apache-2.0
// One client's connection. A device that is refused or cut off is counted, and tries the next port.
#include "tests/fleet/fleet.h"
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <sys/epoll.h>
#include <unistd.h>

enum {
    KEEP_ALIVE_S = 7200,
    SESSION_EXPIRY_S = 86400,
    HAS_LOGIN = 0xC0,
    CLEAN_START = 2,
    // With one source address, the kernel's search for a free port would take longer than the broker.
    SOURCE_ADDRESSES = 16,
    READ_BYTES = 65536,
};

void fleet_put_name(struct buf *to, const char *pattern, uint32_t device, uint32_t message)
{
    while (*pattern) {
        if (strncmp(pattern, "{device}", strlen("{device}")) == 0) {
            buf_printf(to, "%u", device);
            pattern += strlen("{device}");
        } else if (strncmp(pattern, "{message}", strlen("{message}")) == 0) {
            buf_printf(to, "%u", message);
            pattern += strlen("{message}");
        } else {
            buf_u8(to, (uint8_t)*pattern++);
        }
    }
}

// Frees the body.
static void put_packet(struct device *d, uint8_t first_byte, struct buf *body)
{
    buf_u8(&d->out, first_byte);
    mqtt_put_varint(&d->out, body->len);
    buf_span_bytes(&d->out, buf_span(body));
    buf_deinit(body);
}

static void put_connect(const struct fleet *f, struct device *d)
{
    const struct group *g = d->group;
    struct buf body = {0}, field = {0};
    mqtt_put_binary(&body, span_of("MQTT", 4));
    buf_u8(&body, MQTT_5);
    buf_u8(&body, HAS_LOGIN | (g->is_persistent ? 0 : CLEAN_START));
    buf_u16be(&body, KEEP_ALIVE_S);
    if (g->is_persistent) {
        mqtt_properties_put_number(&field, MQTT_SESSION_EXPIRY, SESSION_EXPIRY_S);
    }
    mqtt_put_varint(&body, field.len);
    buf_span_bytes(&body, buf_span(&field));
    field.len = 0;
    buf_printf(&field, "%s-%u", g->prefix, d->number);
    mqtt_put_binary(&body, buf_span(&field));
    mqtt_put_binary(&body, span_of(f->user, strlen(f->user)));
    mqtt_put_binary(&body, span_of(f->password, strlen(f->password)));
    put_packet(d, MQTT_CONNECT << 4, &body);
    buf_deinit(&field);
}

static void put_subscribe(struct device *d)
{
    const struct group *g = d->group;
    struct buf body = {0}, filter = {0};
    buf_u16be(&body, 1);
    mqtt_put_varint(&body, 0);
    for (uint32_t i = 0; i < g->filter_count; i++) {
        filter.len = 0;
        fleet_put_name(&filter, g->filters[i], d->number, 0);
        mqtt_put_binary(&body, buf_span(&filter));
        buf_u8(&body, (uint8_t)g->qos);
    }
    put_packet(d, MQTT_SUBSCRIBE << 4 | 2, &body);
    buf_deinit(&filter);
}

static bool is_busy(const struct device *d)
{
    return d->state != DEVICE_AWAY && (d->state != DEVICE_READY || d->group->leaves);
}

static void move(struct device *d, enum device_state next)
{
    struct group *g = d->group;
    g->busy -= is_busy(d);
    g->unfinished -= is_busy(d);
    d->state = next;
    g->busy += is_busy(d);
    g->unfinished += is_busy(d);
}

void device_drop(struct device *d)
{
    if (d->state == DEVICE_AWAY) {
        return;
    }
    const struct linger reset = {.l_onoff = 1};
    setsockopt(d->fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset));
    close(d->fd);
    buf_deinit(&d->in);
    buf_deinit(&d->out);
    move(d, DEVICE_AWAY);
}

void device_enqueue(struct device *d)
{
    struct group *g = d->group;
    assert(d->state == DEVICE_AWAY);
    d->next = NULL;
    *(g->waiting ? &g->last_waiting->next : &g->waiting) = d;
    g->last_waiting = d;
    g->unfinished++;
}

static void try_next_port(const struct fleet *f, struct device *d)
{
    device_drop(d);
    d->port = (d->port + 1) % f->port_count;
    device_enqueue(d);
}

static void on_end(struct fleet *f, struct device *d)
{
    if (d->state == DEVICE_LEAVING) {
        f->progress++;
        device_drop(d);
        return;
    }
    f->tally.cut_off[d->port]++;
    try_next_port(f, d);
}

static void watch(const struct fleet *f, struct device *d, int operation, bool awaits_writable)
{
    struct epoll_event event = {.events = EPOLLIN | (awaits_writable ? EPOLLOUT : 0), .data.ptr = d};
    if (epoll_ctl(f->epoll, operation, d->fd, &event) != 0) {
        fleet_fail("cannot watch a socket: %s", strerror(errno));
    }
    d->awaits_writable = awaits_writable;
}

// An error shows as an event of the socket.
void device_flush(struct fleet *f, struct device *d)
{
    const ssize_t sent = d->out.len > 0 ? send(d->fd, d->out.ptr, d->out.len, MSG_NOSIGNAL) : 0;
    if (sent > 0) {
        buf_consume(&d->out, (size_t)sent);
    }
    if (d->awaits_writable != (d->out.len > 0)) {
        watch(f, d, EPOLL_CTL_MOD, d->out.len > 0);
    }
}

static void start(struct fleet *f, struct device *d)
{
    const int yes = 1;
    struct sockaddr_in address = {.sin_family = AF_INET};
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK + d->number % SOURCE_ADDRESSES);
    d->fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    if (d->fd < 0 || setsockopt(d->fd, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &yes, sizeof(yes)) != 0 ||
        setsockopt(d->fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof(yes)) != 0 ||
        bind(d->fd, (struct sockaddr *)&address, sizeof(address)) != 0) {
        fleet_fail("cannot open a socket: %s", strerror(errno));
    }
    move(d, DEVICE_CONNECTING);
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    address.sin_port = htons(f->ports[d->port]);
    if (connect(d->fd, (struct sockaddr *)&address, sizeof(address)) != 0 && errno != EINPROGRESS) {
        on_end(f, d);
        return;
    }
    watch(f, d, EPOLL_CTL_ADD, false);
    put_connect(f, d);
    device_flush(f, d);
}

void group_connect_some(struct fleet *f, struct group *g)
{
    for (uint32_t tries = 0; g->waiting && g->busy < g->at_once && tries < g->count; tries++) {
        struct device *d = g->waiting;
        g->waiting = d->next;
        g->unfinished--;
        start(f, d);
    }
}

static void leave_if_done(struct device *d)
{
    if (d->state == DEVICE_READY && d->group->leaves && d->received >= d->group->expects) {
        struct buf empty = {0};
        put_packet(d, MQTT_DISCONNECT << 4, &empty);
        move(d, DEVICE_LEAVING);
    }
}

static void become_ready(struct fleet *f, struct device *d)
{
    move(d, DEVICE_READY);
    f->tally.connected++;
    f->progress++;
    messages_resume(f, d);
}

// Returns false if the reason is an error.
static bool is_accepted(struct fleet *f, struct device *d, uint8_t reason)
{
    if (reason >= MQTT_FAILED) {
        f->tally.refused++;
        f->tally.last_reason = reason;
        try_next_port(f, d);
    }
    return reason < MQTT_FAILED;
}

static void on_connack(struct fleet *f, struct device *d, struct reader *r)
{
    const bool is_present = reader_u8(r);
    if (!is_accepted(f, d, reader_u8(r))) {
        return;
    }
    d->receive_max =
        mqtt_properties_number(reader_span(r, mqtt_read_varint(r)), MQTT_RECEIVE_MAX, UINT16_MAX);
    f->tally.lost_sessions += d->has_session && !is_present;
    if (d->group->filter_count == 0 || (is_present && d->has_subscribed)) {
        become_ready(f, d);
    } else {
        put_subscribe(d);
        move(d, DEVICE_SUBSCRIBING);
    }
}

static void on_suback(struct fleet *f, struct device *d, struct reader *r)
{
    reader_u16be(r);
    reader_span(r, mqtt_read_varint(r));
    while (reader_left(r) > 0) {
        if (!is_accepted(f, d, reader_u8(r))) {
            return;
        }
    }
    d->has_subscribed = true;
    d->has_session = d->group->is_persistent;
    become_ready(f, d);
}

static void on_publish(struct fleet *f, struct device *d, struct reader *r, bool has_id)
{
    mqtt_read_binary(r);
    const uint16_t id = has_id ? reader_u16be(r) : 0;
    reader_span(r, mqtt_read_varint(r));
    messages_on_payload(f, reader_span(r, reader_left(r)));
    d->received++;
    if (has_id && d->state != DEVICE_LEAVING) {
        mqtt_put_ack(&d->out, MQTT_5, MQTT_PUBACK, id, MQTT_SUCCESS);
    }
}

static void on_packet(struct fleet *f, struct device *d, struct span packet)
{
    struct reader r = reader_of(packet);
    const uint8_t first = reader_u8(&r), type = first >> 4;
    mqtt_read_varint(&r);
    if (type == MQTT_PUBLISH) {
        on_publish(f, d, &r, (first & 6) != 0);
    } else if (type == MQTT_PUBACK) {
        const uint16_t id = reader_u16be(&r);
        if (is_accepted(f, d, reader_u8(&r))) {
            messages_on_puback(f, d, id);
        }
    } else if (type == MQTT_CONNACK) {
        on_connack(f, d, &r);
    } else if (type == MQTT_SUBACK) {
        on_suback(f, d, &r);
    } else if (type == MQTT_DISCONNECT) {
        is_accepted(f, d, reader_u8(&r));
    }
}

static void read_packets(struct fleet *f, struct device *d)
{
    uint8_t bytes[READ_BYTES];
    const ssize_t got = recv(d->fd, bytes, sizeof(bytes), 0);
    if (got <= 0) {
        if (got == 0 || errno != EAGAIN) {
            on_end(f, d);
        }
        return;
    }
    buf_bytes(&d->in, bytes, (size_t)got);
    size_t used = 0, size = 0;
    while (mqtt_packet_size(span_of(d->in.ptr + used, d->in.len - used), &size) == RC_OK &&
           size <= d->in.len - used) {
        on_packet(f, d, span_of(d->in.ptr + used, size));
        if (d->state == DEVICE_AWAY) {
            return;
        }
        used += size;
    }
    buf_consume(&d->in, used);
    leave_if_done(d);
}

void device_on_event(struct fleet *f, struct device *d, uint32_t events)
{
    if (events != EPOLLOUT) {
        read_packets(f, d);
    }
    if (d->state != DEVICE_AWAY) {
        device_flush(f, d);
    }
}
