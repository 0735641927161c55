// SPDX-License-Identifier: Apache-2.0
// The one list of client protocols, for registry.c and node/http/protocol_routes.c.
//
// PLAIN(name) is a protocol that defines `name_protocol_type` (registry.h). WITH_ROUTES(name) also defines
// `name_http_routes` (node/http/route.h). The routes are not a member of the first table, because warrenctl
// reads that one and would then have to load the HTTP server's libraries.
#pragma once

#ifndef SAMPLE_PROTOCOLS  // The test server has more (tests/samples).
#define SAMPLE_PROTOCOLS(PLAIN, WITH_ROUTES)
#endif

// One protocol per line, in the order of listings.
// clang-format off
#define PROTOCOL_LIST(PLAIN, WITH_ROUTES) \
    PLAIN(amqp09) \
    WITH_ROUTES(stream) \
    PLAIN(stomp) \
    PLAIN(amqp10) \
    WITH_ROUTES(mqtt) \
    SAMPLE_PROTOCOLS(PLAIN, WITH_ROUTES)
// clang-format on
