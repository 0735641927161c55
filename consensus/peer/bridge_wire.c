// SPDX-License-Identifier: Apache-2.0
#include "consensus/peer/bridge_wire.h"
#include "consensus/peer/pb.h"
#include "proto/cluster_peer.pb-c.h"
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>

enum { WINDOW = 64 };  // The bits of bridge_key.seen.

static void compute_mac(const struct bridge_request *r, const struct bridge_key *key, uint8_t *out)
{
    struct buf fields = {0};
    buf_u32(&fields, r->from_node);
    buf_u32(&fields, r->to_node);
    buf_u32(&fields, r->slot);
    buf_u64(&fields, r->number);
    const uint8_t *mac = HMAC(EVP_sha256(), key->bytes, PEER_MAC_BYTES, fields.ptr, fields.len, out, NULL);
    assert(mac != NULL);
    buf_deinit(&fields);
}

void bridge_request_sign(struct bridge_request *r, struct bridge_key *key)
{
    r->number = ++key->highest;
    compute_mac(r, key, r->mac);
}

bool bridge_request_accept(const struct bridge_request *r, struct bridge_key *key)
{
    uint8_t mac[PEER_MAC_BYTES];
    compute_mac(r, key, mac);
    if (CRYPTO_memcmp(mac, r->mac, PEER_MAC_BYTES) != 0) {
        return false;
    }
    if (r->number > key->highest) {
        const uint64_t ahead = r->number - key->highest;
        key->seen = ahead < WINDOW ? key->seen << ahead : 0;
        key->highest = r->number;
    }
    const uint64_t behind = key->highest - r->number;
    if (behind >= WINDOW || (key->seen >> behind & 1)) {
        return false;
    }
    key->seen |= 1ull << behind;
    return true;
}

static void put_frame(struct buf *to, enum frame_type type, const ProtobufCMessage *m)
{
    struct buf envelope = {0};
    if (protobuf_c_message_get_packed_size(m) > 0) {
        pb_pack(&envelope, m);
    }
    frame_encode_head(to, type, 0, buf_span(&envelope), 0);
    buf_deinit(&envelope);
}

void bridge_request_encode(struct buf *to, const struct bridge_request *r)
{
    Warren__Peer__BridgeRequest m;
    warren__peer__bridge_request__init(&m);
    m.from_node = r->from_node;
    m.to_node = r->to_node;
    m.slot = r->slot;
    m.number = r->number;
    m.mac = pb_borrow(r->mac, PEER_MAC_BYTES);
    put_frame(to, FRAME_BRIDGE, &m.base);
}

void bridge_answer_encode(struct buf *to, enum bridge_answer answer)
{
    Warren__Peer__BridgeReply m;
    warren__peer__bridge_reply__init(&m);
    m.answer = answer;
    put_frame(to, FRAME_BRIDGE_REPLY, &m.base);
}

enum rc bridge_request_decode(struct span envelope, struct bridge_request *out)
{
    Warren__Peer__BridgeRequest *m = warren__peer__bridge_request__unpack(NULL, envelope.len, envelope.ptr);
    if (!m) {
        return RC_MALFORMED;
    }
    *out = (struct bridge_request){
        .from_node = m->from_node, .to_node = m->to_node, .slot = m->slot, .number = m->number};
    const bool is_good = m->from_node != 0 && m->to_node != 0 && m->from_node != m->to_node &&
                         pb_bytes(out->mac, PEER_MAC_BYTES, m->mac);
    warren__peer__bridge_request__free_unpacked(m, NULL);
    return is_good ? RC_OK : RC_MALFORMED;
}

enum rc bridge_answer_decode(struct span envelope, enum bridge_answer *out)
{
    Warren__Peer__BridgeReply *m = warren__peer__bridge_reply__unpack(NULL, envelope.len, envelope.ptr);
    if (!m) {
        return RC_MALFORMED;
    }
    *out = m->answer <= BRIDGE_REFUSED ? (enum bridge_answer)m->answer : BRIDGE_UNAVAILABLE;
    warren__peer__bridge_reply__free_unpacked(m, NULL);
    return RC_OK;
}
