// SPDX-License-Identifier: Apache-2.0
// warren-fleet plays many MQTT 5.0 clients in one thread. README.md has its commands.
#pragma once
#include "proto/mqtt/packet.h"

enum { FLEET_PORTS_MAX = 7, FLEET_FILTERS_MAX = 4, FLEET_GROUPS_MAX = 16, FLEET_TEXT_MAX = 96 };

enum device_state {
    DEVICE_AWAY,  // It has no socket.
    DEVICE_CONNECTING,
    DEVICE_SUBSCRIBING,
    DEVICE_READY,
    DEVICE_LEAVING,  // It has sent DISCONNECT, and waits for the broker to close.
};

struct device {
    struct group *group;
    enum device_state state;
    uint32_t number;
    int fd;
    uint32_t port;  // An index into the fleet's ports.
    struct buf in, out;
    bool awaits_writable;
    bool has_session, has_subscribed;
    uint32_t received;      // Messages since the group was opened.
    uint32_t receive_max;   // The broker's.
    uint32_t sent, oldest;  // Its next message of the group's batch, and the first without a PUBACK.
    struct device *next;    // In the list of devices that wait for a turn to connect.
    struct device *next_sender;
    bool is_sender;  // It is in the list of devices that may have something to publish.
};

// What every device of a group publishes. Device i sends the messages from first + i * count on.
struct batch {
    char topic[FLEET_TEXT_MAX];
    uint32_t first, count, topics, size, window, ahead;
    bool is_retained;
};

struct group {
    char name[FLEET_TEXT_MAX], prefix[FLEET_TEXT_MAX], filters[FLEET_FILTERS_MAX][FLEET_TEXT_MAX];
    uint32_t filter_count, count, qos;
    uint32_t at_once;  // The most devices that are between their connect and their being ready.
    uint32_t expects;  // A device that leaves does so after this many messages.
    bool is_persistent, leaves;
    struct device *devices;
    struct device *waiting, *last_waiting;
    uint32_t busy, unfinished;  // Devices that count against at_once; those, and the waiting ones.
    struct batch batch;
};

enum { MESSAGE_ACKNOWLEDGED = 1, MESSAGE_RECEIVED = 2 };

struct fleet {
    int epoll;
    const char *user, *password;
    uint16_t ports[FLEET_PORTS_MAX];
    uint32_t port_count;
    struct group groups[FLEET_GROUPS_MAX];
    struct device *senders, *last_sender;
    struct buf messages;  // One byte of MESSAGE_ flags for each message.
    uint64_t unacknowledged, sent, received, missing;
    uint64_t progress;  // It grows with everything that brings the end of a wait nearer.
    // These are counted from one answer to the next.
    struct tally {
        uint64_t connected, refused, lost_sessions, repeated, damaged;
        uint64_t cut_off[FLEET_PORTS_MAX];
        uint8_t last_reason;
    } tally;
};

_Noreturn void fleet_fail(const char *format, ...) __attribute__((format(printf, 1, 2)));

// ---- device.c ----

// Resets the connection, if there is one.
void device_drop(struct device *d);
// The device connects when its group has capacity.
void device_enqueue(struct device *d);
void group_connect_some(struct fleet *f, struct group *g);
void device_on_event(struct fleet *f, struct device *d, uint32_t events);
void device_flush(struct fleet *f, struct device *d);
// Appends the pattern, with the device's number for {device} and the message's for {message}.
void fleet_put_name(struct buf *to, const char *pattern, uint32_t device, uint32_t message);

// ---- messages.c ----

void messages_begin(struct fleet *f, struct group *g, const struct batch *batch);
// Forgets the messages so far, or only that they were received.
void messages_forget(struct fleet *f, bool only_receipts);
// The device has connected. It sends again whatever has no PUBACK.
void messages_resume(struct fleet *f, struct device *d);
void messages_send_some(struct fleet *f);
void messages_on_puback(struct fleet *f, struct device *d, uint16_t id);
void messages_on_payload(struct fleet *f, struct span payload);
