// SPDX-License-Identifier: Apache-2.0
// TLS on a link between nodes. It runs before the greeting, which still has to prove the cluster secret.
//
// Plain and TLS links share the cluster port (tls_record.h). Where TLS is required, the only plain frame that
// is served is a request for a bridge (bridge_wire.h). The configuration alone decides how a node dials, so
// no answer from the network can make it dial without TLS.
#include "consensus/peer/peer_internal.h"
#include "consensus/peer/tls_record.h"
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

static void report(struct link *l, enum peer_refusal kind, const char *why)
{
    if (l->is_dialled && link_lane(l)->is_calling_back) {
        return;  // Somebody else may answer there, which is no fault of the peer.
    }
    l->net->metrics.refused++;
    if (l->is_dialled) {
        lane_be_patient(link_lane(l));
        l->fault = link_fault_of_refusal(kind);
        peer_refused(l->peer, kind, why, false);
    } else {
        log_stranger(l, why);
    }
}

// The text names the peer, because doctor shows it without the log's prefix.
static void report_mismatch(struct link *l, const char *predicate)
{
    char text[PEER_TEXT_MAX + 1];
    snprintf(text, sizeof(text), "%s %s", l->peer->name, predicate);
    report(l, REFUSED_TLS, text);
}

static void report_failure(struct link *l, const char *why)
{
    const struct peer_tls *tls = l->net->tls;
    if (!l->is_dialled || !tls->is_turned_away(&l->transport)) {
        report(l, tls->uses_secret ? REFUSED_TLS : REFUSED_CERTIFICATE, why);
    } else if (!tls->uses_secret) {
        report_mismatch(l, "refuses TLS with certificates; check its warren.cluster.tls.auth");
    } else if (link_switch_secret(l)) {
        l->fault = LINK_FAULT_NONE;
    } else {
        report(l, REFUSED_SECRET, "the cluster secrets of the two nodes differ");
    }
}

static struct span unparsed(const struct link *l)
{
    return span_of(l->in + l->in_pos, l->in_len - l->in_pos);
}

void link_tls_report(struct link *l)
{
    if (l->state != LINK_GREETING) {
        return;
    }
    if (l->transport.session) {
        const char *why = l->net->tls->failure(&l->transport);
        if (why) {
            report_failure(l, why);
        }
    } else if (l->is_dialled && span_equal(unparsed(l), tls_record_demand())) {
        report_mismatch(l, "requires TLS, and this node connects without it");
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
    if (tls_record_is_handshake(span_of(first, sizeof(first)))) {
        tls->start(tls->ctx, &l->transport, NULL, false);
    }
    return RC_OK;
}

static bool is_hello_of_tool(const struct frame *f)
{
    struct peer_hello hello;
    return f && f->type == FRAME_HELLO && peer_hello_decode(f->envelope, false, &hello) == RC_OK &&
           strcmp(hello.name, PEER_TOOL_NAME) == 0;
}

bool link_tls_refuses_plain(struct link *l, const struct frame *f)
{
    if (l->is_dialled || l->transport.session || !l->net->tls || !l->net->tls->is_required) {
        return false;
    }
    const struct span demand = tls_record_demand();
    const struct iovec iov = {.iov_base = (void *)demand.ptr, .iov_len = demand.len};
    size_t taken = 0;
    const bool is_told = transport_writev(&l->transport, &iov, 1, &taken) == RC_OK;
    // A tool that has only the secret begins like this, and comes back with TLS.
    if (!is_told || !l->net->tls->uses_secret || !is_hello_of_tool(f)) {
        report(l, REFUSED_TLS, "it does not use TLS, which this node requires");
    }
    return true;
}

bool link_tls_refuses_tls(struct link *l)
{
    if (l->is_dialled || l->net->tls || !tls_record_is_handshake(unparsed(l))) {
        return false;
    }
    report(l, REFUSED_TLS, "it uses TLS, which this node has not turned on");
    return true;
}

static enum rc shake_hands(struct link *l)
{
    const struct peer_tls *tls = l->net->tls;
    if (!l->transport.session && l->is_dialled) {
        tls->start(tls->ctx, &l->transport, host_of(l->peer->name), l->uses_second_secret);
    } else if (!l->transport.session) {
        TRY(choose_as_acceptor(l));
    }
    const enum rc rc = l->transport.session ? tls->handshake(&l->transport) : RC_OK;
    if (rc == RC_NOT_CONNECTED && tls->failure(&l->transport)) {
        report_failure(l, tls->failure(&l->transport));
    } else if (rc == RC_NOT_CONNECTED && l->is_dialled && !l->peer->is_greeted) {
        report_mismatch(l, "closed the connection during the TLS handshake; check that it has TLS turned on");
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
    const struct peer_tls *tls = l->net->tls;
    if (!l->transport.session || tls->uses_secret || tls->names_host(&l->transport, host_of(name))) {
        return REFUSED_NONE;
    }
    snprintf(text, PEER_TEXT_MAX + 1, "the TLS certificate is for another host name than %.150s",
             host_of(name));
    return REFUSED_NAME;
}
