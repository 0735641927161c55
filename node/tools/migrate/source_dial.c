// SPDX-License-Identifier: Apache-2.0
// librabbitmq tries a host's next address after a refusal, but not after a silence. So a host with several
// addresses is dialled here by number, one address at a time.
#include "node/tools/migrate/source_dial.h"
#include "node/base/dial.h"
#include <netdb.h>
#include <openssl/ssl.h>

static int open_within(amqp_socket_t *socket, const char *host, int port, uint32_t ms)
{
    const struct timeval timeout = timeval_of(ms);
    return amqp_socket_open_noblock(socket, host, port, &timeout);
}

static void send_host_name(const SSL *tls, int event, int value)
{
    (void)value;
    if (event == SSL_CB_HANDSHAKE_START) {
        SSL_set_tlsext_host_name((SSL *)tls, SSL_CTX_get_app_data(SSL_get_SSL_CTX(tls)));
    }
}

// librabbitmq would send the number as the server's name, and compare it with the certificate.
static bool keep_host_name(amqp_socket_t *socket, const char *host)
{
    SSL_CTX *context = amqp_ssl_socket_get_context(socket);
    amqp_ssl_socket_set_verify_hostname(socket, false);
    SSL_CTX_set_info_callback(context, send_host_name);
    return SSL_CTX_set_app_data(context, host) == 1 &&
           X509_VERIFY_PARAM_set1_host(SSL_CTX_get0_param(context), host, 0) == 1;
}

static int open_each(amqp_socket_t *socket, const struct address *a, const struct addrinfo *all)
{
    if (a->is_amqps && !keep_host_name(socket, a->amqp_host)) {
        return AMQP_STATUS_SSL_ERROR;
    }
    int status = AMQP_STATUS_SOCKET_ERROR;
    for (const struct addrinfo *at = all; at; at = at->ai_next) {
        char number[NI_MAXHOST];
        if (getnameinfo(at->ai_addr, at->ai_addrlen, number, sizeof(number), NULL, 0, NI_NUMERICHOST) != 0) {
            continue;
        }
        status = open_within(socket, number, a->amqp_port,
                             at->ai_next ? dial_share_ms(a->timeout_ms) : a->timeout_ms);
        if (status != AMQP_STATUS_TIMEOUT && status != AMQP_STATUS_SOCKET_ERROR) {
            break;
        }
    }
    return status;
}

int source_dial(amqp_socket_t *socket, const struct address *a)
{
    struct addrinfo *all;
    if (getaddrinfo(a->amqp_host, NULL, &(struct addrinfo){.ai_socktype = SOCK_STREAM}, &all) != 0) {
        return AMQP_STATUS_HOSTNAME_RESOLUTION_FAILED;
    }
    const int status = all->ai_next ? open_each(socket, a, all)
                                    : open_within(socket, a->amqp_host, a->amqp_port, a->timeout_ms);
    freeaddrinfo(all);
    return status;
}
