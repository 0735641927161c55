// SPDX-License-Identifier: Apache-2.0
// The packets that a script's clients send. A message's packet id is its number.
#include "tests/mqtt_script/player.h"

enum { HAS_LOGIN = 0xC0, HAS_WILL = 0x04, SESSION_EXPIRY_S = 3600, DISCONNECT_WITH_WILL = 0x04 };

// Frees the bytes.
static void send_bytes(struct player *p, uint32_t client, struct buf *bytes)
{
    p->sockets.send(p->sockets.ctx, p->clients[client].link, buf_span(bytes));
    p->clients[client].has_sent = true;
    buf_deinit(bytes);
}

// Frees the body.
static void send_packet(struct player *p, uint32_t client, uint8_t first_byte, struct buf *body)
{
    struct buf packet = {0};
    buf_u8(&packet, first_byte);
    mqtt_put_varint(&packet, body->len);
    buf_span_bytes(&packet, buf_span(body));
    buf_deinit(body);
    send_bytes(p, client, &packet);
}

// Frees the properties.
static void put_properties(struct buf *to, uint8_t version, struct buf *properties)
{
    if (version == MQTT_5) {
        mqtt_put_varint(to, properties->len);
        buf_span_bytes(to, buf_span(properties));
    }
    buf_deinit(properties);
}

void player_send_connect(struct player *p, uint32_t client, const struct step *step)
{
    const uint8_t version = p->script.versions[client];
    const struct script_message *will = step->messages_count > 0 ? &p->script.messages[step->message] : NULL;
    const int will_flags = will ? HAS_WILL | will->qos << 3 | will->is_retained << 5 : 0;
    struct buf body = {0}, field = {0};
    mqtt_put_binary(&body, span_str("MQTT"));
    buf_u8(&body, version);
    buf_u8(&body, (uint8_t)(HAS_LOGIN | step->is_clean << 1 | will_flags));
    buf_u16be(&body, 0);
    mqtt_properties_put_number(&field, MQTT_SESSION_EXPIRY, step->is_persistent ? SESSION_EXPIRY_S : 0);
    if (step->receive_max > 0) {
        mqtt_properties_put_number(&field, MQTT_RECEIVE_MAX, step->receive_max);
    }
    put_properties(&body, version, &field);
    mqtt_put_binary(&body, span_str(script_client_id(&p->script, client).text));
    if (will) {
        script_put_properties(&p->script, step->message, &field);
        put_properties(&body, version, &field);
        mqtt_put_binary(&body, span_str(script_topic(&p->script, will->topic).text));
        buf_printf(&field, "%u", step->message);
        mqtt_put_binary(&body, buf_span(&field));
        buf_deinit(&field);
    }
    mqtt_put_binary(&body, span_str("guest"));
    mqtt_put_binary(&body, span_str("guest"));
    send_packet(p, client, MQTT_CONNECT << 4, &body);
}

static void put_message(const struct player *p, uint32_t number, bool is_repeat, struct buf *to)
{
    const struct script_message *m = &p->script.messages[number];
    const struct script_name topic = script_topic(&p->script, m->topic);
    struct buf properties = {0}, payload = {0};
    script_put_properties(&p->script, number, &properties);
    if (!m->is_empty) {
        buf_printf(&payload, "%u", number);
    }
    const struct mqtt_publish packet = {.qos = m->qos,
                                        .is_retained = m->is_retained,
                                        .is_duplicate = is_repeat,
                                        .id = (uint16_t)number,
                                        .topic = span_str(topic.text),
                                        .properties = buf_span(&properties),
                                        .payload = buf_span(&payload)};
    mqtt_put_publish(to, p->script.versions[m->client], &packet);
    buf_deinit(&properties);
    buf_deinit(&payload);
}

static void send_messages(struct player *p, const struct step *step, bool is_repeat)
{
    struct buf bytes = {0};
    for (uint32_t i = 0; i < step->messages_count; i++) {
        const uint32_t number = step->message + i;
        if (p->flights[i] == FLIGHT_RELEASED) {
            mqtt_put_ack(&bytes, p->script.versions[step->client], MQTT_PUBREL, (uint16_t)number,
                         MQTT_SUCCESS);
        } else if (p->flights[i] == FLIGHT_SENT) {
            put_message(p, number, is_repeat, &bytes);
            p->flights[i] = p->script.messages[number].qos == 0 ? FLIGHT_DONE : FLIGHT_SENT;
        }
    }
    send_bytes(p, step->client, &bytes);
}

void player_send_step(struct player *p, bool is_repeat)
{
    const struct step *step = &p->script.steps[p->model.step];
    struct buf body = {0}, properties = {0};
    if (step->kind == STEP_PUBLISH) {
        send_messages(p, step, is_repeat);
        return;
    }
    if (step->kind == STEP_DISCONNECT) {
        if (step->keeps_will) {
            buf_u8(&body, DISCONNECT_WITH_WILL);
        }
        send_packet(p, step->client, MQTT_DISCONNECT << 4, &body);
        return;
    }
    buf_u16be(&body, (uint16_t)step->message);
    if (step->subscription_id > 0) {
        mqtt_properties_put_number(&properties, MQTT_SUBSCRIPTION_ID, step->subscription_id);
    }
    put_properties(&body, p->script.versions[step->client], &properties);
    mqtt_put_binary(&body, span_str(script_filter(&p->script, step->filter).text));
    if (step->kind == STEP_SUBSCRIBE) {
        buf_u8(&body, step->options);
    }
    const enum mqtt_type type = step->kind == STEP_SUBSCRIBE ? MQTT_SUBSCRIBE : MQTT_UNSUBSCRIBE;
    send_packet(p, step->client, (uint8_t)(type << 4 | 2), &body);
}

void player_send_ack(struct player *p, uint32_t client, enum mqtt_type type, uint16_t id)
{
    struct buf bytes = {0};
    mqtt_put_ack(&bytes, p->script.versions[client], type, id, MQTT_SUCCESS);
    send_bytes(p, client, &bytes);
}

void player_send_ping(struct player *p, uint32_t client)
{
    struct player_client *c = &p->clients[client];
    struct buf empty = {0};
    send_packet(p, client, MQTT_PINGREQ << 4, &empty);
    c->pings++;
    c->pinged_ms = p->now_ms;
    c->has_sent = false;
}
