// SPDX-License-Identifier: Apache-2.0
// TLS on a link between nodes. It runs before the greeting, which still has to prove the cluster secret.
//
// Plain and TLS links share the cluster port. A TLS record starts with the bytes 22 and 3. A greeting starts
// with its length in little-endian order, and is always shorter than such a record would make it seem.
// Where TLS is required, the only plain frame that is served is a request for a bridge (bridge_wire.h).
#include "consensus/peer/peer_internal.h"
#include "node/base/ip_text.h"
#include "node/base/log.h"
#include <errno.h>
#include <stdio.h>

static const char *host_of(const char *node_name)
{
    const char *at = strchr(node_name, '@');
    return at ? at + 1 : node_name;
}

static void log_stranger(struct link *l, const char *why)
{
    struct peer_net *n = l->net;
    const uint64_t now = net_now(n);
    if (now < n->tls_logged_at && strncmp(why, n->tls_logged, sizeof(n->tls_logged) - 1) == 0) {
        return;
    }
    if (now >= n->tls_logged_at) {
        n->tls_logged_at = now + NET_LOG_NS;
        n->tls_lines = 0;
    }
    if (n->tls_lines++ >= NET_LOG_TLS_LINES) {
        return;
    }
    snprintf(n->tls_logged, sizeof(n->tls_logged), "%s", why);
    struct sockaddr_storage from = {0};
    socklen_t len = sizeof(from);
    char host[INET6_ADDRSTRLEN] = "an unknown address";
    if (getpeername(l->transport.fd, (struct sockaddr *)&from, &len) == 0) {
        ip_text((const struct sockaddr *)&from, host);
    }
    log_warning("cluster port: refused a connection from %s: %s", host, why);
}

static void report(struct link *l, const char *why)
{
    l->net->metrics.refused++;
    if (l->is_dialled) {
        lane_be_patient(link_lane(l));
        l->fault = LINK_FAULT_CERTIFICATE;
        peer_refused(l->peer, REFUSED_CERTIFICATE, why, false);
    } else {
        log_stranger(l, why);
    }
}

void link_tls_report(struct link *l)
{
    const char *why = l->net->tls && l->state == LINK_GREETING ? l->net->tls->failure(&l->transport) : NULL;
    if (why) {
        report(l, why);
    }
}

// Returns RC_OK once the link is known to be plain or has started TLS.
static enum rc choose_as_acceptor(struct link *l)
{
    const struct peer_tls *tls = l->net->tls;
    uint8_t first[3] = {22, 3, 1};
    const ssize_t seen = recv(l->transport.fd, first, sizeof(first), MSG_PEEK);
    if (seen <= 0) {
        l->transport.want = TRANSPORT_WANT_READ;
        return seen < 0 && (errno == EAGAIN || errno == EINTR) ? RC_PENDING : RC_NOT_CONNECTED;
    }
    if (first[0] == 22 && first[1] == 3 && first[2] != 0) {
        tls->start(tls->ctx, &l->transport, NULL);
    }
    return RC_OK;
}

bool link_tls_refuses_plain(struct link *l)
{
    if (l->is_dialled || l->transport.session || !l->net->tls || !l->net->tls->is_required) {
        return false;
    }
    report(l, "it does not use TLS, which this node requires");
    return true;
}

static enum rc shake_hands(struct link *l)
{
    const struct peer_tls *tls = l->net->tls;
    if (!l->transport.session && l->is_dialled) {
        tls->start(tls->ctx, &l->transport, host_of(l->peer->name));
    } else if (!l->transport.session) {
        TRY(choose_as_acceptor(l));
    }
    const enum rc rc = l->transport.session ? tls->handshake(&l->transport) : RC_OK;
    if (rc == RC_NOT_CONNECTED && tls->failure(&l->transport)) {
        report(l, tls->failure(&l->transport));
    } else if (rc == RC_NOT_CONNECTED && l->is_dialled && !l->peer->is_greeted) {
        report(l, "it closed the connection during the TLS handshake; check that it has TLS turned on");
        l->fault = LINK_FAULT_RESET;  // It may also be the network's doing.
    }
    return rc;
}

bool link_tls_step(struct link *l)
{
    const enum rc rc = shake_hands(l);
    l->is_securing = rc != RC_OK;
    if (rc == RC_OK || rc == RC_PENDING) {
        link_poll(l);
    } else {
        link_lost(l);
    }
    return rc == RC_OK;
}

enum peer_refusal link_tls_judge(const struct link *l, const char *name, char *text)
{
    if (!l->transport.session || l->net->tls->names_host(&l->transport, host_of(name))) {
        return REFUSED_NONE;
    }
    snprintf(text, PEER_TEXT_MAX + 1, "the TLS certificate is for another host name than %.150s",
             host_of(name));
    return REFUSED_NAME;
}
