// SPDX-License-Identifier: Apache-2.0
// The PROXY protocol: version 1 is a line of text (section 2.1 of its specification), version 2 is binary
// (2.2).
#include "node/net/proxy_header.h"
#include "node/base/reader.h"
#include <arpa/inet.h>
#include <stdlib.h>

enum {
    V1_BYTES_MAX = 107,
    V2_FIXED_BYTES = 16,
    V2_LOCAL = 0x20,  // Version and command.
    V2_PROXY = 0x21,
    V2_TCP4 = 0x11,  // Address family and transport.
    V2_TCP6 = 0x21,
};

static const char v1_signature[] = "PROXY ";
static const char v2_signature[] = "\r\n\r\n\0\r\nQUIT\n";

void address_format(struct span bytes, char host[CLIENT_HOST_BYTES])
{
    static const uint8_t mapped[12] = {[10] = 0xff, [11] = 0xff};
    if (bytes.len == 16 && memcmp(bytes.ptr, mapped, sizeof(mapped)) == 0) {
        bytes = span_of(bytes.ptr + sizeof(mapped), 4);
    }
    inet_ntop(bytes.len == 4 ? AF_INET : AF_INET6, bytes.ptr, host, CLIENT_HOST_BYTES);
}

static bool parse_host(const char *text, size_t bytes, char host[CLIENT_HOST_BYTES])
{
    uint8_t address[16];
    if (!text || inet_pton(bytes == 4 ? AF_INET : AF_INET6, text, address) != 1) {
        return false;
    }
    address_format(span_of(address, bytes), host);
    return true;
}

static bool parse_port(const char *text, uint16_t *port)
{
    if (!text || text[0] == '\0' || text[strspn(text, "0123456789")] != '\0') {
        return false;
    }
    const unsigned long n = strtoul(text, NULL, 10);
    *port = (uint16_t)n;
    return n <= UINT16_MAX;
}

static enum rc parse_v1(struct span in, struct client_peer *peer, size_t *size)
{
    const uint8_t *end = memmem(in.ptr, in.len < V1_BYTES_MAX ? in.len : V1_BYTES_MAX, "\r\n", 2);
    if (!end) {
        return in.len < V1_BYTES_MAX ? RC_MORE : RC_MALFORMED;
    }
    char line[V1_BYTES_MAX] = "";
    memcpy(line, in.ptr, (size_t)(end - in.ptr));
    *size = (size_t)(end - in.ptr) + 2;
    char *rest = line + strlen(v1_signature);
    const char *family = strsep(&rest, " ");
    if (strcmp(family, "UNKNOWN") == 0) {
        return RC_OK;
    }
    const size_t bytes = strcmp(family, "TCP4") == 0 ? 4 : strcmp(family, "TCP6") == 0 ? 16 : 0;
    const bool is_valid = bytes > 0 && parse_host(strsep(&rest, " "), bytes, peer->peer_host) &&
                          parse_host(strsep(&rest, " "), bytes, peer->host) &&
                          parse_port(strsep(&rest, " "), &peer->peer_port) && parse_port(rest, &peer->port);
    return is_valid ? RC_OK : RC_MALFORMED;
}

static enum rc parse_v2(struct span in, struct client_peer *peer, size_t *size)
{
    if (in.len < V2_FIXED_BYTES) {
        return RC_MORE;
    }
    struct reader r = reader_of(in);
    reader_span(&r, sizeof(v2_signature) - 1);
    const uint8_t command = reader_u8(&r);
    const uint8_t family = reader_u8(&r);
    const uint16_t len = reader_u16be(&r);
    const size_t bytes = command != V2_PROXY ? 0 : family == V2_TCP4 ? 4 : family == V2_TCP6 ? 16 : 0;
    if ((command != V2_LOCAL && command != V2_PROXY) || (bytes > 0 && len < 2 * bytes + 4)) {
        return RC_MALFORMED;
    }
    *size = (size_t)V2_FIXED_BYTES + len;
    if (in.len < *size) {
        return RC_MORE;
    }
    if (bytes > 0) {
        address_format(reader_span(&r, bytes), peer->peer_host);
        address_format(reader_span(&r, bytes), peer->host);
        peer->peer_port = reader_u16be(&r);
        peer->port = reader_u16be(&r);
    }
    return RC_OK;
}

static bool may_start_with(struct span in, const char *signature, size_t len)
{
    return memcmp(in.ptr, signature, in.len < len ? in.len : len) == 0;
}

enum rc proxy_header_parse(struct span in, struct client_peer *peer, size_t *size)
{
    struct client_peer parsed = *peer;
    size_t parsed_size = 0;
    if (in.len == 0) {
        return RC_MORE;
    }
    if (may_start_with(in, v1_signature, sizeof(v1_signature) - 1)) {
        TRY(parse_v1(in, &parsed, &parsed_size));
    } else if (may_start_with(in, v2_signature, sizeof(v2_signature) - 1)) {
        TRY(parse_v2(in, &parsed, &parsed_size));
    } else {
        return RC_MALFORMED;
    }
    *peer = parsed;
    *size = parsed_size;
    return RC_OK;
}
