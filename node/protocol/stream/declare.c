// SPDX-License-Identifier: Apache-2.0
// Create, Delete, CreateSuperStream and DeleteSuperStream. The protocol has no room for a reason, which
// therefore goes to the log.
#include "node/base/escape.h"
#include "node/base/log.h"
#include "node/broker/queues.h"
#include "node/broker/super_stream.h"
#include "node/protocol/stream/arguments.h"
#include "node/protocol/stream/client.h"
#include "proto/amqp09/table.h"
#include <stdlib.h>

// Applications in the wild send keys that RabbitMQ ignores, so an unknown key gets a warning, not a refusal.
static void warn_of_unknown_key(struct stream_client *c, const struct stream_items *arguments)
{
    struct reader r = reader_of(arguments->bytes);
    for (uint32_t i = 0; i < arguments->count; i++) {
        const struct span key = stream_frame_read_string(&r);
        stream_frame_read_string(&r);
        if (!stream_argument_find(key)) {
            log_warning("connection %s: the stream argument '%s' is unknown and has no effect",
                        c->session.name, escape_name(key).text);
            return;
        }
    }
}

static void put_arguments(struct stream_client *c, const struct stream_items *arguments, struct buf *table)
{
    warn_of_unknown_key(c, arguments);
    table_put_text(table, "x-queue-type", "stream");
    struct span value;
    const char *name;
    for (size_t i = 0; (name = stream_argument_at(i)); i++) {
        if (stream_items_find(arguments, name + strlen("x-"), &value)) {
            stream_argument_put(table, name, value);
        }
    }
}

// ---- waiting for the broker ----

// `success` is the response code if the broker succeeds.
static void await_broker(struct stream_client *c, struct span name, enum stream_code success)
{
    client_wait(c, CLIENT_WAITS_FOR_ANSWER);
    c->request.success = success;
    c->subject.len = 0;
    buf_span_bytes(&c->subject, name);
}

static enum stream_code code_of(const struct stream_client *c, const struct broker_result *result)
{
    switch (result->code) {
    case 0:
        return result->rc == RC_OK ? c->request.success : STREAM_CODE_INTERNAL_ERROR;
    case SUPER_STREAM_REFUSED:
        return STREAM_CODE_ACCESS_REFUSED;
    case SUPER_STREAM_NOT_FOUND:
        return STREAM_CODE_NO_STREAM;
    case SUPER_STREAM_EXISTS:
        return STREAM_CODE_STREAM_EXISTS;
    default:
        // RC_FULL: a limit on the number of queues or exchanges is reached.
        return rc_category(result->rc) == RC_CATEGORY_CLIENT || result->rc == RC_FULL
                   ? STREAM_CODE_PRECONDITION_FAILED
                   : STREAM_CODE_INTERNAL_ERROR;
    }
}

static enum stream_code conclude(struct stream_client *c, const struct broker_result *result)
{
    const enum stream_key key = c->request.key;
    const enum stream_code code = code_of(c, result);
    const char *kind = key == STREAM_KEY_CREATE || key == STREAM_KEY_DELETE ? "stream" : "super stream";
    const bool is_deletion = key == STREAM_KEY_DELETE || key == STREAM_KEY_DELETE_SUPER_STREAM;
    if (is_deletion && result->rc != RC_OK) {  // topology.h records the successes.
        const struct log_actor actor = {
            .user = c->session.user_name, .via = "Stream", .address = c->session.name};
        log_audit(&actor, result->text, "delete %s '%s' in vhost '%s'", kind,
                  escape_name(buf_span(&c->subject)).text, escape_name(c->session.vhost_name).text);
    } else if (code != STREAM_CODE_OK && code != STREAM_CODE_STREAM_EXISTS) {
        log_warning("connection %s: cannot create %s '%s': %s", c->session.name, kind,
                    escape_name(buf_span(&c->subject)).text, result->text);
    }
    return code;
}

static void on_stream_done(struct topology_call *call, const struct broker_result *result)
{
    struct stream_client *c = container_of(call, struct stream_client, call);
    client_respond(c, conclude(c, result));
    client_resume(c);
}

// ---- the commands ----

// Appends the name without CR and LF, as the broker stores it.
static struct span strip_name(struct span name, struct buf *to)
{
    assert(to->cap - to->len >= name.len);
    const size_t start = to->len;
    for (size_t i = 0; i < name.len; i++) {
        if (name.ptr[i] != '\r' && name.ptr[i] != '\n') {
            buf_u8(to, name.ptr[i]);
        }
    }
    return span_of(to->ptr + start, to->len - start);
}

void handle_create(struct stream_client *c, const struct stream_command *command)
{
    struct buf stripped = {0}, arguments = {0};
    buf_reserve(&stripped, command->name.len + 1);
    const struct span name = strip_name(command->name, &stripped);
    if (!stream_name_is_valid(name)) {
        client_respond(c, STREAM_CODE_PRECONDITION_FAILED);
    } else if (!client_require(c, ACCESS_CONFIGURE, "queue", name)) {
        if (c->wait != CLIENT_WAITS_FOR_ACCESS) {
            client_respond(c, STREAM_CODE_ACCESS_REFUSED);
        }
    } else {
        put_arguments(c, &command->properties, &arguments);
        await_broker(c, name, client_lookup(c, name) != 0 ? STREAM_CODE_STREAM_EXISTS : STREAM_CODE_OK);
        const struct broker_queue_declare declare = {
            .name = name, .is_durable = true, .arguments = buf_span(&arguments)};
        topology_queue_declare(&c->call, &c->session, declare, on_stream_done);
    }
    buf_deinit(&stripped);
    buf_deinit(&arguments);
}

void handle_delete(struct stream_client *c, const struct stream_command *command)
{
    uint64_t stream;
    enum stream_code code;
    if (!client_find_stream(c, ACCESS_CONFIGURE, command->name, &stream, &code)) {
        return;
    }
    if (code != STREAM_CODE_OK) {
        client_respond(c, code);
        return;
    }
    await_broker(c, command->name, STREAM_CODE_OK);
    topology_queue_delete(&c->call, &c->session, (struct broker_queue_delete){.name = command->name},
                          on_stream_done);
}

static void respond_or_wait(struct stream_client *c, struct span name, bool is_started,
                            const struct broker_result *refusal)
{
    if (!is_started && refusal->rc == RC_DENIED && client_waits_for_access(c)) {
        return;
    }
    await_broker(c, name, STREAM_CODE_OK);
    if (!is_started) {
        on_stream_done(&c->call, refusal);
    }
}

void handle_create_super_stream(struct stream_client *c, const struct stream_command *command)
{
    if (command->names.count != command->binding_keys.count) {
        log_warning("connection %s: a super stream needs one binding key for each partition",
                    c->session.name);
        client_respond(c, STREAM_CODE_PRECONDITION_FAILED);
        return;
    }
    struct buf stripped = {0}, arguments = {0};
    buf_reserve(&stripped, command->name.len + command->names.bytes.len + 1);
    struct super_stream_partition *partitions = mem_alloc((command->names.count + 1) * sizeof(*partitions));
    struct reader names = reader_of(command->names.bytes), keys = reader_of(command->binding_keys.bytes);
    for (uint32_t i = 0; i < command->names.count; i++) {
        partitions[i].stream = strip_name(stream_frame_read_string(&names), &stripped);
        partitions[i].binding_key = stream_frame_read_string(&keys);
    }
    put_arguments(c, &command->properties, &arguments);
    const struct super_stream_request request = {
        .name = strip_name(command->name, &stripped),
        .partitions = partitions,
        .partitions_count = command->names.count,
        .partitions_max = c->server->config.partitions_max,
        .arguments = buf_span(&arguments),
    };
    struct broker_result refusal;
    const bool is_started =
        topology_super_stream_create(&c->call, &c->session, request, &refusal, on_stream_done);
    respond_or_wait(c, request.name, is_started, &refusal);
    free(partitions);
    buf_deinit(&stripped);
    buf_deinit(&arguments);
}

void handle_delete_super_stream(struct stream_client *c, const struct stream_command *command)
{
    struct broker_result refusal;
    const bool is_started =
        topology_super_stream_delete(&c->call, &c->session, command->name, &refusal, on_stream_done);
    respond_or_wait(c, command->name, is_started, &refusal);
}
