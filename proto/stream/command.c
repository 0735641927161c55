// SPDX-License-Identifier: Apache-2.0
// Each command is a row of fields in wire order, and one loop reads them.
#include "proto/stream/command.h"
#include "proto/amqp09/table.h"

enum field {
    END,
    CORRELATION,
    ID,
    CODE,
    CREDIT,
    NAME,
    REFERENCE,
    OPAQUE,
    OFFSET,
    OFFSET_SPEC,
    OFFSET_SPEC_OR_NONE,
    TUNING,
    PROPERTIES,
    OPTIONAL_PROPERTIES,
    NAMES,
    BINDING_KEYS,
    VERSIONS,
    MESSAGES,
};

struct layout {
    uint8_t version_max;  // 0: clients do not send this.
    uint8_t fields[7];
};

static const struct layout REQUESTS[STREAM_KEYS] = {
    [STREAM_KEY_DECLARE_PUBLISHER] = {1, {CORRELATION, ID, REFERENCE, NAME}},
    [STREAM_KEY_PUBLISH] = {2, {ID, MESSAGES}},
    [STREAM_KEY_QUERY_SEQUENCE] = {1, {CORRELATION, REFERENCE, NAME}},
    [STREAM_KEY_DELETE_PUBLISHER] = {1, {CORRELATION, ID}},
    [STREAM_KEY_SUBSCRIBE] = {1, {CORRELATION, ID, NAME, OFFSET_SPEC, CREDIT, OPTIONAL_PROPERTIES}},
    [STREAM_KEY_CREDIT] = {1, {ID, CREDIT}},
    [STREAM_KEY_STORE_OFFSET] = {1, {REFERENCE, NAME, OFFSET}},
    [STREAM_KEY_QUERY_OFFSET] = {1, {CORRELATION, REFERENCE, NAME}},
    [STREAM_KEY_UNSUBSCRIBE] = {1, {CORRELATION, ID}},
    [STREAM_KEY_CREATE] = {1, {CORRELATION, NAME, PROPERTIES}},
    [STREAM_KEY_DELETE] = {1, {CORRELATION, NAME}},
    [STREAM_KEY_METADATA] = {1, {CORRELATION, NAMES}},
    [STREAM_KEY_PEER_PROPERTIES] = {1, {CORRELATION, PROPERTIES}},
    [STREAM_KEY_SASL_HANDSHAKE] = {1, {CORRELATION}},
    [STREAM_KEY_SASL_AUTHENTICATE] = {1, {CORRELATION, NAME, OPAQUE}},
    [STREAM_KEY_TUNE] = {1, {TUNING}},
    [STREAM_KEY_OPEN] = {1, {CORRELATION, NAME}},
    [STREAM_KEY_CLOSE] = {1, {CORRELATION, CODE, REFERENCE}},
    [STREAM_KEY_HEARTBEAT] = {1, {END}},
    [STREAM_KEY_ROUTE] = {1, {CORRELATION, REFERENCE, NAME}},
    [STREAM_KEY_PARTITIONS] = {1, {CORRELATION, NAME}},
    [STREAM_KEY_COMMAND_VERSIONS] = {1, {CORRELATION, VERSIONS}},
    [STREAM_KEY_STREAM_STATS] = {1, {CORRELATION, NAME}},
    [STREAM_KEY_CREATE_SUPER_STREAM] = {1, {CORRELATION, NAME, NAMES, BINDING_KEYS, PROPERTIES}},
    [STREAM_KEY_DELETE_SUPER_STREAM] = {1, {CORRELATION, NAME}},
    [STREAM_KEY_RESOLVE_OFFSET] = {1, {CORRELATION, NAME, OFFSET_SPEC, OPTIONAL_PROPERTIES}},
};

// Client libraries answer Tune with or without the response bit.
static const struct layout RESPONSES[STREAM_KEYS] = {
    [STREAM_KEY_TUNE] = {1, {TUNING}},
    [STREAM_KEY_CLOSE] = {1, {CORRELATION, CODE}},
    [STREAM_KEY_CONSUMER_UPDATE] = {1, {CORRELATION, CODE, OFFSET_SPEC_OR_NONE}},
};

static void skip_item(struct reader *r, enum field field, uint16_t version)
{
    struct stream_wire_message message;
    switch (field) {
    case MESSAGES:
        stream_command_next_message(r, version, &message);
        break;
    case VERSIONS:
        reader_take(r, 3 * sizeof(uint16_t));
        break;
    case PROPERTIES:
        stream_frame_read_string(r);
        stream_frame_read_string(r);
        break;
    default:
        stream_frame_read_string(r);
    }
}

static struct stream_items read_items(struct reader *r, enum field field, uint16_t version)
{
    uint32_t count = reader_u32be(r);
    struct reader start = *r;
    for (uint32_t i = 0; i < count && !r->is_bad; i++) {
        skip_item(r, field, version);
    }
    // The .NET client can announce too few messages. RabbitMQ reads to the end of the frame.
    for (; field == MESSAGES && !r->is_bad && reader_left(r) > 0; count++) {
        skip_item(r, field, version);
    }
    return (struct stream_items){.bytes = reader_span(&start, r->pos - start.pos), .count = count};
}

static void read_offset_spec(struct reader *r, enum field field, struct stream_command *c)
{
    const uint16_t type = reader_u16be(r);
    r->is_bad |= type > STREAM_OFFSET_TIMESTAMP || (type == STREAM_OFFSET_NONE && field == OFFSET_SPEC);
    c->offset_type = type;
    // Some client libraries answer ConsumerUpdate with a value even if the type has none.
    const bool has_padding = field == OFFSET_SPEC_OR_NONE && reader_left(r) == sizeof(c->offset);
    if (type >= STREAM_OFFSET_ABSOLUTE || has_padding) {
        c->offset = reader_u64be(r);
    }
}

static void read_field(struct reader *r, enum field field, struct stream_command *c)
{
    switch (field) {
    case END:
        break;
    case CORRELATION:
        c->correlation = reader_u32be(r);
        break;
    case ID:
        c->id = reader_u8(r);
        break;
    case CODE:
        c->code = reader_u16be(r);
        break;
    case CREDIT:
        c->credit = reader_u16be(r);
        break;
    case NAME:
        c->name = stream_frame_read_string(r);
        break;
    case REFERENCE:
        c->reference = stream_frame_read_string(r);
        break;
    case OPAQUE: {
        const uint32_t len = reader_u32be(r);
        c->opaque = reader_span(r, len == UINT32_MAX ? 0 : len);
        break;
    }
    case OFFSET:
        c->offset = reader_u64be(r);
        break;
    case OFFSET_SPEC:
    case OFFSET_SPEC_OR_NONE:
        read_offset_spec(r, field, c);
        break;
    case TUNING:
        c->frame_max = reader_u32be(r);
        c->heartbeat_s = reader_u32be(r);
        break;
    case PROPERTIES:
    case OPTIONAL_PROPERTIES:
        if (field == PROPERTIES || reader_left(r) > 0) {
            c->properties = read_items(r, PROPERTIES, c->version);
        }
        break;
    case NAMES:
        c->names = read_items(r, field, c->version);
        break;
    case BINDING_KEYS:
        c->binding_keys = read_items(r, field, c->version);
        break;
    case VERSIONS:
        c->versions = read_items(r, field, c->version);
        break;
    case MESSAGES:
        c->messages = read_items(r, field, c->version);
        break;
    }
}

enum rc stream_command_decode(struct span frame, struct stream_command *out)
{
    struct reader r = reader_of(frame);
    const uint16_t key = reader_u16be(&r);
    *out = (struct stream_command){.key = key & ~STREAM_KEY_RESPONSE,
                                   .is_response = (key & STREAM_KEY_RESPONSE) != 0,
                                   .version = reader_u16be(&r)};
    if (r.is_bad) {
        return RC_MALFORMED;
    }
    if (out->key >= STREAM_KEYS) {
        return RC_UNSUPPORTED;
    }
    const struct layout *layout = out->is_response ? &RESPONSES[out->key] : &REQUESTS[out->key];
    if (out->version == 0 || out->version > layout->version_max) {
        return RC_UNSUPPORTED;
    }
    for (const uint8_t *field = layout->fields; *field != END; field++) {
        read_field(&r, *field, out);
    }
    return reader_end(&r);
}

bool stream_items_find(const struct stream_items *map, const char *key, struct span *value)
{
    bool is_found = false;
    struct reader r = reader_of(map->bytes);
    for (uint32_t i = 0; i < map->count; i++) {
        const bool is_match = span_equal(stream_frame_read_string(&r), span_str(key));
        const struct span candidate = stream_frame_read_string(&r);
        if (is_match) {
            *value = candidate;
            is_found = true;
        }
    }
    return is_found;
}

void stream_items_put_table(const struct stream_items *map, struct buf *table)
{
    struct reader r = reader_of(map->bytes);
    for (uint32_t i = 0; i < map->count; i++) {
        const struct span key = stream_frame_read_string(&r);
        const struct table_value value = {.type = TABLE_STRING, .bytes = stream_frame_read_string(&r)};
        if (key.len <= UINT8_MAX) {
            table_put(table, key, &value);
        }
    }
}
