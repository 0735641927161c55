// SPDX-License-Identifier: Apache-2.0
// Plays a script against a broker. A step ends when its answers have come, and every connected client has
// what the model says that it is owed. The caller supplies the sockets and the time.
#pragma once
#include "tests/mqtt_script/model.h"

enum link_state { LINK_CLOSED, LINK_CONNECTING, LINK_OPEN, LINK_ENDING };

struct player_link {
    struct player *player;
    uint32_t client;
    enum link_state state;
    struct buf in;
    void *socket;  // The caller's.
};

// None of these may call the player.
struct player_sockets {
    void (*open)(void *ctx, struct player_link *link,
                 uint32_t node);  // Any node; the caller wraps it around.
    void (*send)(void *ctx, struct player_link *link, struct span bytes);
    void (*close)(void *ctx, struct player_link *link);
    void (*log)(void *ctx, struct span line);
    void *ctx;
};

enum { PLAYER_UNRELEASED_MAX = 64 };

struct player_client {
    struct player_link links[2], *link;  // The other link is the one that is being taken over.
    uint32_t node;
    uint64_t redial_ms;  // When it connects again, or 0.
    uint64_t pinged_ms;
    uint32_t pings;  // Without an answer.
    bool has_sent;   // Since its last PINGREQ.
    bool has_been_accepted, may_lack_session;
    uint16_t unreleased[PLAYER_UNRELEASED_MAX];  // Packet ids of QoS 2 messages that it has received.
    uint32_t unreleased_count;
};

enum flight { FLIGHT_DONE, FLIGHT_SENT, FLIGHT_RELEASED };

struct player {
    struct script script;
    struct model model;
    struct player_sockets sockets;
    struct player_client clients[SCRIPT_CLIENTS];
    uint64_t now_ms, began_ms, retried_ms;
    uint64_t disturbed_ms;  // When the caller last reported a fault.
    bool is_in_step, is_step_disturbed, is_disturbed;
    bool awaits_answer, expected_answer;
    enum flight flights[SCRIPT_BURST_MAX];
    uint32_t old_will;  // That of the acting client, before the step.
};

struct player *player_create(uint64_t seed, const struct player_sockets *sockets);
void player_destroy(struct player *p);
// Call it before each of the others. While `is_disturbed`, the checks allow for what a fault may do.
void player_set_time(struct player *p, uint64_t now_ms, bool is_disturbed);
void player_on_bytes(struct player_link *link, struct span bytes);
void player_on_end(struct player_link *link);
// Keeps the clients going. Returns true between steps. A violation is left in `model.violation`.
bool player_poll(struct player *p);
// Only between steps. Returns false at the end of the script.
bool player_begin_step(struct player *p);

// ---- packets.c ----

void player_send_connect(struct player *p, uint32_t client, const struct step *step);
// Sends the current SUBSCRIBE, UNSUBSCRIBE or DISCONNECT, or the unfinished messages of the current PUBLISH.
void player_send_step(struct player *p, bool is_repeat);
void player_send_ack(struct player *p, uint32_t client, enum mqtt_type type, uint16_t id);
void player_send_ping(struct player *p, uint32_t client);
