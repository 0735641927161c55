// SPDX-License-Identifier: Apache-2.0
// A blocking connection to the other broker in the stream protocol, with one subscription and one publisher.
//
// The first failure is kept in `failure`, and every later call then does nothing. A broker's refusal of one
// stream leaves the connection usable once stream_wire_recover has been called.
#pragma once
#include "node/tools/migrate/address.h"
#include "node/tools/migrate/read_ahead.h"
#include "node/tools/migrate/streams/osiris_chunk.h"
#include "node/tools/perf/load_socket.h"

enum { STREAM_WIRE_FRAME_BYTES = 1 << 20 };  // What RabbitMQ accepts by default.

struct stream_endpoint {
    char host[256];
    uint32_t port;  // 0 if there is none.
};

struct stream_wire {
    const struct address *address;
    struct stream_endpoint dialled, advertised;
    char *vhost;
    struct load_socket socket;
    struct read_ahead ahead;
    size_t used;  // The bytes of the socket's input that have been handled.
    char failure[400];
    uint32_t frame_max;
    bool is_subscribed;
    uint16_t credit_spent;
    struct {
        size_t at, count_at;  // In the socket's output.
        uint32_t count;       // 0 while no frame is open.
        uint16_t version;
    } frame;  // Of Publish.
    uint64_t unconfirmed;
};

struct stream_wire *stream_wire_open(const struct address *a, struct stream_endpoint to, const char *vhost);
void stream_wire_close(struct stream_wire *w);
bool stream_wire_is_open(const struct stream_wire *w);
void stream_wire_fail(struct stream_wire *w, const char *format, ...) __attribute__((format(printf, 2, 3)));
void stream_wire_recover(struct stream_wire *w);  // Forgets a failure, unless it has closed the connection.

struct stream_endpoint stream_wire_find_leader(struct stream_wire *w, const char *stream);

struct stream_bounds {
    int64_t first_chunk, last_chunk;  // Their first offsets, or -1 if there is none.
    uint64_t end;                     // The next offset if the broker tells it, and otherwise 0.
};
struct stream_bounds stream_wire_find_bounds(struct stream_wire *w, const char *stream);

// RabbitMQ also sends the chunks that hold stored offsets. `reads_on` is false if one chunk is wanted.
void stream_wire_subscribe(struct stream_wire *w, const char *stream, uint64_t offset, bool reads_on);
// Returns false after a failure, which includes a silence. The chunk is valid until the next call on `w`.
bool stream_wire_next_chunk(struct stream_wire *w, struct osiris_chunk *out);
void stream_wire_unsubscribe(struct stream_wire *w);  // It also works after a failure.

// Returns the last publishing id that the stream has under the reference, or 0.
uint64_t stream_wire_query_sequence(struct stream_wire *w, const char *stream, const char *reference);
void stream_wire_begin_publishing(struct stream_wire *w, const char *stream, const char *reference);
// `entry` is encoded as in a chunk. `filter` is NULL if it has no filter value.
void stream_wire_publish(struct stream_wire *w, uint64_t id, struct span entry, const struct span *filter);
void stream_wire_await_confirms(struct stream_wire *w);
void stream_wire_end_publishing(struct stream_wire *w);  // It also works after a failure.
// Returns once the broker has it. In a stream without publishers, that takes up one offset.
void stream_wire_store_offset(struct stream_wire *w, const char *stream, struct span reference,
                              uint64_t offset);
