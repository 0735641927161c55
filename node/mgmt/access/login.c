// SPDX-License-Identifier: Apache-2.0
// Logging in to a front end, by the same rules as clients.
#include "node/base/metrics.h"
#include "node/mgmt/operation.h"
#include "node/session/session.h"
#include <stdio.h>

enum mgmt_login mgmt_login(struct mgmt *c, const struct client_peer *peer, struct span name,
                           struct span password, struct broker_user *user)
{
    if (!c->broker || !broker_is_loaded(c->broker)) {
        return MGMT_LOGIN_NOT_READY;
    }
    char connection[CLIENT_HOST_BYTES + 32];
    snprintf(connection, sizeof(connection), "%s:%u (HTTP)", peer->peer_host, peer->peer_port);
    const struct login_config *config = &session_service_config(c->config.sessions(c->config.ctx, 0))->login;
    const struct login_origin origin = {.connection = connection, .is_loopback = peer->is_loopback};
    const enum login_result result = login_password(c->broker, config, &origin, name, password, user);
    metrics_client(METRICS_HTTP, result == LOGIN_OK ? METRIC_AUTH_SUCCEEDED : METRIC_AUTH_FAILED, 1);
    return result == LOGIN_OK               ? MGMT_LOGIN_OK
           : result == LOGIN_REFUSED_REMOTE ? MGMT_LOGIN_REMOTE
                                            : MGMT_LOGIN_REFUSED;
}
