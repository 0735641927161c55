// SPDX-License-Identifier: Apache-2.0
// After a forced promotion, the link calls the former primary until that has agreed to close.
#include "node/mgmt/standby/client.h"
#include "node/mgmt/standby/wire.h"

static void on_stopped(void *client)
{
    standby_client_fail(client, "the link has stopped");
}

static void on_answer(void *ctx, json_t *answer)
{
    struct duty *d = ctx;
    standby_client_destroy(d->ctx);
    if (wire_is_ok(answer)) {
        if (wire_flag(answer, "stays_open")) {
            d->record.following.refusal =
                standby_field("the former primary does not know this standby, and stays open");
        }
        d->record.following.uris = standby_field("");
        duty_move(d, d->record.status.state);
    } else {
        duty_fail(d, wire_text(answer, "error"));
    }
    json_decref(answer);
}

void supersede_start(struct duty *d)
{
    d->ctx = standby_client_open(d);
    d->stopped = on_stopped;
    standby_client_ask(d->ctx, "standby_supersede",
                       json_pack("{s:I}", "id", (json_int_t)d->record.following.id), on_answer, d);
}
