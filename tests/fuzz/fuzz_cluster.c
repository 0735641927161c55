// SPDX-License-Identifier: Apache-2.0
// links: consensus/peer consensus consensus/raft consensus/solo proto node/base gen
// Any bytes as frames between nodes, and their envelopes as greetings, beats, joins, appends and
// acknowledgements.
#include "consensus/consensus.h"
#include "consensus/peer/bridge_wire.h"
#include "consensus/peer/hello.h"
#include "consensus/peer/join.h"
#include "proto/frame.h"
#include "proto/log_envelope.h"
#include "proto/record.h"
#include "tests/fuzz/fuzz_main.h"

static void pack(struct buf *to, const ProtobufCMessage *m)
{
    buf_reserve(to, protobuf_c_message_get_packed_size(m) + 1);
    to->len += protobuf_c_message_pack(m, to->ptr + to->len);
}

// What was read must pack to `written` with protobuf-c too, which earlier releases use.
static void check_packs_to(const ProtobufCMessage *m, struct buf *written)
{
    struct buf expected = {0};
    pack(&expected, m);
    assert(span_equal(buf_span(&expected), buf_span(written)));
    buf_deinit(&expected);
    buf_deinit(written);
}

static void read_log_envelopes(struct span bytes)
{
    struct pb_arena arena;
    pb_arena_init(&arena);
    Cluster__AppendBatch appends;
    if (log_envelope_read_appends(bytes, &arena, &appends)) {
        struct buf written = {0};
        for (size_t i = 0; i < appends.n_items; i++) {
            log_envelope_put_append(&written, appends.items[i]);
        }
        Cluster__AppendBatch rest = appends;
        rest.n_items = 0;
        pack(&written, &rest.base);
        check_packs_to(&appends.base, &written);
    }
    Cluster__AckBatch acks;
    if (log_envelope_read_acks(bytes, &arena, &acks)) {
        struct buf written = {0};
        for (size_t i = 0; i < acks.n_items; i++) {
            log_envelope_put_ack(&written, acks.items[i]);
        }
        Cluster__AckBatch rest = acks;
        rest.n_items = 0;
        pack(&written, &rest.base);
        check_packs_to(&acks.base, &written);
    }
    pb_arena_deinit(&arena);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct span bytes = span_of(data, size);
    read_log_envelopes(bytes);
    struct frame f;
    size_t used;
    if (frame_decode(bytes, &f, &used) == RC_OK) {
        assert(used <= size && f.envelope.len + f.raw.len + FRAME_HEADER_BYTES <= used);
    }
    struct record_disk r;
    uint64_t record_bytes;
    if (record_check(bytes, &r, &record_bytes) == RC_OK) {
        assert(record_bytes <= size);
    }
    struct config c;
    if (config_decode(bytes, &c) == RC_OK) {
        assert(c.count >= 1 && c.count <= LIMIT_MEMBERS);
    }
    struct peer_hello hello;
    struct peer_proof proof;
    struct peer_beat beat;
    struct join_request request;
    struct join_reply reply;
    for (int is_challenge = 0; is_challenge < 2; is_challenge++) {
        if (peer_hello_decode(bytes, is_challenge, &hello) == RC_OK) {
            assert(strlen(hello.name) <= PEER_NAME_MAX && hello.lane < LANE_COUNT);
        }
    }
    if (peer_proof_decode(bytes, &proof) == RC_OK) {
        assert(proof.refusal < REFUSED_COUNT);
    }
    if (peer_beat_decode(bytes, &beat) != RC_OK || join_request_decode(bytes, &request) != RC_OK) {
        // Malformed is an answer too.
    }
    struct bridge_request bridge;
    enum bridge_answer answer;
    if (bridge_request_decode(bytes, &bridge) == RC_OK) {
        assert(bridge.from_node != bridge.to_node);
    }
    if (bridge_answer_decode(bytes, &answer) == RC_OK) {
        assert(answer <= BRIDGE_REFUSED);
    }
    if (join_reply_decode(bytes, &reply) == RC_OK) {
        join_reply_deinit(&reply);
    }
    return 0;
}

#ifndef FUZZ_ENGINE
static uint64_t any_number(struct rng *rng)
{
    const uint64_t shift = rng_below(rng, 64);
    return rng_next(rng) >> shift;
}

static void put_any_append(struct buf *to, struct rng *rng)
{
    uint64_t runs[LOG_ENVELOPE_RUNS_MAX];
    Cluster__AppendHeader a = CLUSTER__APPEND_HEADER__INIT;
    a.group = any_number(rng);
    a.prev_index = any_number(rng);
    a.bytes = any_number(rng);
    a.runs = runs;
    a.n_runs = rng_below(rng, LOG_ENVELOPE_RUNS_MAX + 1);
    for (size_t i = 0; i < a.n_runs; i++) {
        runs[i] = any_number(rng);
    }
    log_envelope_put_append(to, &a);
}

static void put_any_ack(struct buf *to, struct rng *rng)
{
    Cluster__Ack a = CLUSTER__ACK__INIT;
    a.group = any_number(rng);
    a.read_round = any_number(rng);
    a.commit = any_number(rng);
    log_envelope_put_ack(to, &a);
}

static void fuzz_valid(struct buf *to, struct rng *rng)
{
    struct peer_hello h = {.protocol_min = PEER_PROTOCOL_MIN,
                           .protocol_max = PEER_PROTOCOL_MAX,
                           .incarnation = 3,
                           .lane = 1,
                           .name = "n1@localhost",
                           .address = "127.0.0.1:1"};
    struct peer_beat b = {.incarnation = 1, .number = rng_next(rng), .echo = 2};
    switch (rng_below(rng, 6)) {
    case 0:
        peer_hello_encode(to, &h, rng_below(rng, 2));
        break;
    case 1:
        peer_beat_encode(to, &b);
        break;
    case 2:
        frame_encode_head(to, FRAME_BEAT, 0, span_str("envelope"), 4);
        buf_u32(to, 7);
        break;
    case 3:
        for (uint64_t i = rng_below(rng, 12); i > 0; i--) {
            put_any_append(to, rng);
        }
        break;
    case 4:
        for (uint64_t i = rng_below(rng, 20); i > 0; i--) {
            put_any_ack(to, rng);
        }
        break;
    default: {
        struct config c = {.count = 2, .members = {{1, 1, true}, {2, 2, false}}};
        config_encode(&c, to);
    }
    }
}
#endif
