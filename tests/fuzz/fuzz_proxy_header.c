// SPDX-License-Identifier: Apache-2.0
// links: node/net node/base
// Any bytes as a PROXY header: one that parses has a length within the input, and needs all of that length.
#include "node/net/proxy_header.h"
#include "tests/fuzz/fuzz_main.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct client_peer peer = {0};
    size_t used = 0;
    if (proxy_header_parse(span_of(data, size), &peer, &used) == RC_OK) {
        assert(used > 0 && used <= size);
        assert(strlen(peer.peer_host) < sizeof(peer.peer_host));
        assert(proxy_header_parse(span_of(data, used - 1), &peer, &used) == RC_MORE);
    }
    return 0;
}

#ifndef FUZZ_ENGINE
static void fuzz_valid(struct buf *to, struct rng *rng)
{
    static const char binary[] = "\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c"
                                 "aaaabbbbccdd";
    if (rng_below(rng, 2)) {
        buf_bytes(to, binary, sizeof(binary));
    } else {
        buf_printf(to, "PROXY TCP6 2001:db8::1 ::1 %u 5672\r\n", (unsigned)rng_below(rng, 70000));
    }
}
#endif
