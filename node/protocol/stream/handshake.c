// SPDX-License-Identifier: Apache-2.0
// PeerProperties, SaslHandshake, SaslAuthenticate, Tune and Open, in this order, and what may follow them:
// ExchangeCommandVersions and a new SaslAuthenticate.
#include "node/base/limits.h"
#include "node/base/log.h"
#include "node/base/metrics.h"
#include "node/base/minmax.h"
#include "node/base/units.h"
#include "node/base/version.h"
#include "node/broker/policies/parameters.h"
#include "node/protocol/stream/client.h"
#include <stdio.h>

void handle_peer_properties(struct stream_client *c, const struct stream_command *command)
{
    stream_items_put_table(&command->properties, &c->properties);
    // Client libraries turn features on by the product and its version.
    const char *const properties[][2] = {
        {"copyright", "Copyright (c) the Warren authors"},
        {"information", "Warren " WARREN_VERSION ", licensed under the Apache License 2.0"},
        {"platform", "Warren"},
        {"product", "RabbitMQ"},
        {"version", RABBITMQ_VERSION},
    };
    const uint32_t count = sizeof(properties) / sizeof(properties[0]);
    const size_t at = client_begin_response(c, STREAM_CODE_OK);
    buf_u32be(&c->conn.out, count + 1);
    const struct span cluster = broker_cluster_name(c->server->config.broker);
    stream_frame_put_string(&c->conn.out, span_str("cluster_name"));
    stream_frame_put_string(&c->conn.out,
                            span_of(cluster.ptr, cluster.len < INT16_MAX ? cluster.len : INT16_MAX));
    for (uint32_t i = 0; i < count; i++) {
        stream_frame_put_pair(&c->conn.out, properties[i][0], properties[i][1]);
    }
    client_send(c, at);
    client_enter(c, CLIENT_AWAITS_HANDSHAKE);
}

void handle_sasl_handshake(struct stream_client *c, const struct stream_command *command)
{
    (void)command;
    struct buf *out = &c->conn.out;
    const size_t at = client_begin_response(c, STREAM_CODE_OK);
    const size_t count_at = out->len;
    uint32_t count = 0;
    buf_u32be(out, count);
    for (enum login_mechanism m = 0; m < LOGIN_MECHANISMS; m++) {
        if (session_offers(&c->session, m)) {
            stream_frame_put_string(out, span_str(login_mechanism_name(m)));
            count++;
        }
    }
    buf_patch_u32be(out, count_at, count);
    client_send(c, at);
    client_enter(c, CLIENT_AWAITS_LOGIN);
}

static void refuse_login(struct stream_client *c, enum login_result result)
{
    if (result == LOGIN_REFUSED) {
        client_refuse(c, STREAM_CODE_AUTHENTICATION_FAILURE);
        return;
    }
    client_respond(c, result == LOGIN_REFUSED_REMOTE ? STREAM_CODE_LOOPBACK_ONLY
                      : result == LOGIN_MALFORMED    ? STREAM_CODE_SASL_ERROR
                                                     : STREAM_CODE_SASL_MECHANISM);
    client_disconnect(c, NULL);
}

static void answer_new_login(struct stream_client *c, enum login_result result)
{
    struct session_error error;
    if (result == LOGIN_OTHER_USER) {
        client_refuse(c, STREAM_CODE_CANNOT_CHANGE_USERNAME);
    } else if (result != LOGIN_OK) {
        refuse_login(c, result);
    } else if (session_refresh(&c->session, &error)) {
        client_respond(c, STREAM_CODE_OK);
    } else if (session_must_wait(&c->session)) {
        client_wait(c, CLIENT_WAITS_FOR_ANSWER);  // The login itself is done, and is not repeated.
    } else {
        log_warning("connection %s: %s", c->session.name, error.text);
        client_refuse(c, STREAM_CODE_VHOST_ACCESS);
    }
    // The pause before a refusal slows down guessing passwords. A client with a token must reconnect soon.
    if (c->state == CLIENT_REFUSING && auth_renews(&c->session.user)) {
        client_respond(c, c->refusal);
        client_disconnect(c, NULL);
    }
}

static void answer_first_login(struct stream_client *c, enum login_result result)
{
    metrics_client(c->server->config.metrics, result == LOGIN_OK ? METRIC_AUTH_SUCCEEDED : METRIC_AUTH_FAILED,
                   1);
    if (result != LOGIN_OK) {
        refuse_login(c, result);
        return;
    }
    client_respond(c, STREAM_CODE_OK);
    const size_t at = stream_frame_begin(&c->conn.out, STREAM_KEY_TUNE, 1);
    buf_u32be(&c->conn.out, c->server->config.frame_max);
    buf_u32be(&c->conn.out, c->server->config.heartbeat_s);
    client_send(c, at);
    client_enter(c, CLIENT_AWAITS_TUNE);
}

static void answer_login(struct stream_client *c, enum login_result result)
{
    if (result == LOGIN_PENDING) {
        client_wait(c, CLIENT_WAITS_FOR_ANSWER);
    } else if (c->state == CLIENT_OPEN) {
        answer_new_login(c, result);
    } else if (c->state == CLIENT_AWAITS_LOGIN) {
        answer_first_login(c, result);
    }
}

void client_login_done(struct session *session, enum login_result result)
{
    struct stream_client *c = container_of(session, struct stream_client, session);
    if (c->state <= CLIENT_OPEN) {
        client_resume(c);
        answer_login(c, result);
    }
}

void client_access_answered(struct session *session)
{
    struct stream_client *c = container_of(session, struct stream_client, session);
    if (c->wait == CLIENT_WAITS_FOR_ACCESS) {
        client_resume(c);
    } else if (c->wait == CLIENT_WAITS_FOR_ANSWER) {
        client_login_done(session, LOGIN_OK);
    }
}

// Clients log in again to renew a secret. The mechanism and the user must stay the same.
void handle_sasl_authenticate(struct stream_client *c, const struct stream_command *command)
{
    if (c->state == CLIENT_OPEN && !span_equal(command->name, span_str(c->session.mechanism))) {
        log_warning("connection %s: login refused: the mechanism cannot change", c->session.name);
        client_refuse(c, STREAM_CODE_CANNOT_CHANGE_MECHANISM);
        return;
    }
    answer_login(c, session_login(&c->session, command->name, command->opaque));
}

static uint32_t lower_limit(uint32_t limit, uint32_t other_or_zero)
{
    return other_or_zero != 0 && other_or_zero < limit ? other_or_zero : limit;
}

void handle_tune(struct stream_client *c, const struct stream_command *command)
{
    c->frame_max =
        lower_limit(lower_limit(LIMIT_MESSAGE_BYTES_MAX, c->server->config.frame_max), command->frame_max);
    c->heartbeat_s = command->heartbeat_s;
    const uint32_t half_ms = min_u32(c->heartbeat_s, UINT32_MAX / (2 * MS_PER_S)) * (MS_PER_S / 2);
    connection_set_heartbeats(&c->conn, half_ms, 4 * half_ms);
    client_enter(c, CLIENT_AWAITS_OPEN);
}

void handle_open(struct stream_client *c, const struct stream_command *command)
{
    struct session_error error;
    if (!session_open(&c->session, command->name, &error)) {
        if (!client_waits_for_access(c)) {
            log_warning("connection %s: %s", c->session.name, error.text);
            client_refuse(c, STREAM_CODE_VHOST_ACCESS);
        }
        return;
    }
    const struct stream_endpoint *own =
        &c->server->config.advertised[stream_endpoint_kind_of(&c->session.peer)];
    char port[8];
    snprintf(port, sizeof(port), "%u", own->port);
    const size_t at = client_begin_response(c, STREAM_CODE_OK);
    buf_u32be(&c->conn.out, 2);
    stream_frame_put_pair(&c->conn.out, "advertised_host", own->host);
    stream_frame_put_pair(&c->conn.out, "advertised_port", port);
    client_send(c, at);
    client_enter(c, CLIENT_OPEN);
}

// Like RabbitMQ, we list neither the handshake nor what only the server sends.
static bool is_listed(enum stream_key key)
{
    return key != STREAM_KEY_PUBLISH_CONFIRM && key != STREAM_KEY_PUBLISH_ERROR &&
           key != STREAM_KEY_DELIVER && (key < STREAM_KEY_METADATA_UPDATE || key > STREAM_KEY_OPEN) &&
           key != STREAM_KEY_CONSUMER_UPDATE && key != STREAM_KEY_COMMAND_VERSIONS;
}

void handle_command_versions(struct stream_client *c, const struct stream_command *command)
{
    struct reader r = reader_of(command->versions.bytes);
    for (uint32_t i = 0; i < command->versions.count; i++) {
        const uint16_t key = reader_u16be(&r);
        const uint16_t lowest = reader_u16be(&r);
        const uint16_t highest = reader_u16be(&r);
        if (key == STREAM_KEY_DELIVER && lowest <= 2 && highest >= 2) {
            c->deliver_version = 2;
        }
    }
    struct buf *out = &c->conn.out;
    const size_t at = client_begin_response(c, STREAM_CODE_OK);
    const size_t count_at = out->len;
    uint32_t count = 0;
    buf_u32be(out, count);
    for (enum stream_key key = STREAM_KEY_DECLARE_PUBLISHER; key < STREAM_KEYS; key++) {
        if (is_listed(key)) {
            buf_u16be(out, (uint16_t)key);
            buf_u16be(out, 1);
            buf_u16be(out, key == STREAM_KEY_PUBLISH ? 2 : 1);
            count++;
        }
    }
    buf_patch_u32be(out, count_at, count);
    client_send(c, at);
}
