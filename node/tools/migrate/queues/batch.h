// SPDX-License-Identifier: Apache-2.0
// Messages on their way from one queue of the source to Warren. Only this and window.c acknowledge them.
#pragma once
#include "node/tools/migrate/migration.h"
#include "node/tools/migrate/queues/repeats.h"
#include "node/tools/migrate/source.h"

enum { BATCH_MESSAGES_MAX = SOURCE_PREFETCH / 2 };  // The source sends the next batch while one is stored.

// What the source's queue does with a message that is given back.
struct return_rules {
    bool is_counted;  // It counts as a failed delivery.
    bool goes_back;   // It goes behind all other messages, unless its link or channel ends instead.
    int64_t limit;    // The delivery limit towards which it counts, or -1.
};

struct batch {
    struct migration *migration;
    struct source *source;
    const char *vhost, *queue;
    const char *reference;  // NULL unless a stream is copied.
    uint64_t confirmed;     // By Warren, over all batches.
    uint64_t expected;      // For the progress line.
    bool is_quorum;
    bool has_one_consumer;   // The queue serves no second consumer while the first holds messages.
    bool exceeds_limits;     // As in struct fit.
    bool has_no_spare_room;  // Warren's queue takes only as many messages as are asked for.
    bool is_source_slow;     // A consumer got nothing, although the queue had messages before and after.
    struct return_rules returns;
    struct repeats repeats;
    uint64_t read_once;  // Messages that were too near their delivery limit to learn their own encoding.
    uint64_t exhausted;  // Messages that were read in their last delivery, and that Warren did not store.
    uint64_t unproven;   // Messages that the second reading may have mistaken for others (interference.h).
    bool may_expire;     // The queue has a time to live, or one of the messages that were read has.
    // The last window, if the second reading took all of it and no message behind it was delivered before.
    struct finished_window {
        uint32_t matched;   // As in struct interference.
        uint32_t last_crc;  // Of its last body.
    } finished;
    // Nothing is acknowledged. If Warren fails, the source stays usable, and `failure` has the reason.
    bool leaves_messages;
    // Unless NULL, the same holds, and this array has a place for each tag that notes whether Warren stored
    // it.
    bool *is_stored;
    char failure[400];
    size_t count;
    uint64_t tags[BATCH_MESSAGES_MAX];
    struct buf records, headers, properties;
};

// Copies the message without the headers in `without`, and flushes if the batch is full.
void batch_add(struct batch *b, const struct source_message *message, const char *const *without,
               uint32_t without_count);
// The same for a queue's message, without the headers that the queue has added.
void batch_add_from_queue(struct batch *b, const struct source_message *message);
// The same if the command has read the message before. `was_first` says that it was its first delivery.
void batch_add_again(struct batch *b, const struct source_message *message, bool was_first);
// Ends the move for that reason, with what has been flushed. The source gets back what it has delivered.
void batch_stop(struct batch *b, const char *why);
// Sends the batch to Warren and acknowledges what Warren confirms. Anything less than all fails the source.
void batch_flush(struct batch *b);
// Runs a verb about this queue on Warren, and takes the further `fields` of its request. Gives the
// answer's object, or fails the source and returns NULL.
json_t *batch_ask(struct batch *b, const char *verb, json_t *fields);
void batch_deinit(struct batch *b);
