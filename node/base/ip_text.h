// SPDX-License-Identifier: Apache-2.0
// The IP address of a socket as text. libuv has such a function only from 1.43.
#pragma once
#include <arpa/inet.h>

// Leaves `text` as it is if the address is neither IPv4 nor IPv6.
static inline void ip_text(const struct sockaddr *address, char text[static INET6_ADDRSTRLEN])
{
    if (address->sa_family == AF_INET) {
        inet_ntop(AF_INET, &((const struct sockaddr_in *)address)->sin_addr, text, INET6_ADDRSTRLEN);
    } else if (address->sa_family == AF_INET6) {
        inet_ntop(AF_INET6, &((const struct sockaddr_in6 *)address)->sin6_addr, text, INET6_ADDRSTRLEN);
    }
}
