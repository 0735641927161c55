// SPDX-License-Identifier: Apache-2.0
// The standby's part of a planned promotion, between two rounds.
//
// One round lets the standby catch up while the primary still serves. Then the primary freezes, and the next
// complete round is the last. A new connection begins again with the first step, which is safe to repeat.
// Giving up raises the vhost's epoch, and the primary reopens when it is greeted with that.
#include "node/mgmt/fields.h"
#include "node/standby/follower.h"
#include "node/standby/omissions.h"
#include <stdio.h>

enum { ROUNDS_MAX = 20 };  // Incomplete rounds in a row. They outlast an election.

static json_t *attempt_of(const struct follower *f)
{
    return json_pack("{s:I, s:b}", "epoch", (json_int_t)f->duty->record.status.epoch, "accepts_incomplete",
                     f->options->accepts_incomplete);
}

// With --accept-incomplete the pause is kept short instead.
bool takeover_is_exact(const struct follower *f)
{
    return f->options->promotion == PROMOTION_IS(PLANNED) && !f->options->accepts_incomplete;
}

static void end_as(struct follower *f, enum follower_end how, const char *why)
{
    follower_end(f, how, why);
    follower_continue(f, NULL);
}

static void name_omissions(struct follower *f)
{
    const uint64_t transient = count_or(f->left_out, "transient_messages", 0);
    const uint64_t excluded = count_or(f->left_out, "excluded_messages", 0);
    if (transient + excluded > 0) {
        char text[STANDBY_TEXT_BYTES];
        snprintf(text, sizeof(text),
                 "%llu transient and %llu excluded messages have stayed on the former primary",
                 (unsigned long long)transient, (unsigned long long)excluded);
        progress_notice(f, text);
    }
    json_t *notes = omissions_notes(f->left_out);
    for (size_t i = 0; i < json_array_size(notes); i++) {
        progress_notice(f, json_string_value(json_array_get(notes, i)));
    }
    json_decref(notes);
}

static void take_over(struct follower *f)
{
    name_omissions(f);
    absences_name_left_behind(f);
    end_as(f, FOLLOWER_TAKES_OVER, "");
}

static bool gives_up_if_refused(struct follower *f)
{
    if (!json_object_get(f->answer, "refusal")) {
        return false;
    }
    char why[STANDBY_TEXT_BYTES];
    snprintf(why, sizeof(why), "the primary does not hand over: %s", text_at(f->answer, "refusal"));
    end_as(f, FOLLOWER_GIVES_UP, why);
    return true;
}

static void on_handed_over(struct follower *f)
{
    if (!gives_up_if_refused(f)) {
        take_over(f);
    }
}

static follower_step_fn ask_primary;

static void on_freezing(struct follower *f)
{
    if (gives_up_if_refused(f)) {
        return;
    }
    f->is_primary_frozen = flag_at(f->answer, "is_frozen");
    if (f->is_primary_frozen) {
        round_begin(f);
    } else {
        follower_pause(f, retry_pause_ms(&f->retry, RETRY_SOON), ask_primary);
    }
}

static void ask_primary(struct follower *f)
{
    if (f->is_primary_frozen) {
        follower_ask(f, "standby_hand_over", attempt_of(f), on_handed_over);
    } else {
        follower_ask(f, "standby_freeze", attempt_of(f), on_freezing);
    }
}

static void on_left_out(struct follower *f)
{
    if (f->is_primary_frozen) {
        json_decref(f->left_out);
        f->left_out = json_incref(f->answer);
    }
    if (f->options->accepts_incomplete) {
        ask_primary(f);
        return;
    }
    if (gives_up_if_refused(f)) {
        return;
    }
    struct buf text = {0};
    const char *objection = omissions_objection(f->answer, &text);
    if (objection) {
        end_as(f, FOLLOWER_GIVES_UP, objection);
    } else {
        ask_primary(f);
    }
    buf_deinit(&text);
}

static void give_up_for_round(struct follower *f)
{
    const char *advice = "";
    if (map_count(&f->absent_sources) > 0 && !f->options->accepts_incomplete) {
        advice = ". Start its nodes, or give --accept-incomplete to leave behind its newest messages and "
                 "the transient ones of all queues. With --dry-run, that counts them";
    }
    char why[STANDBY_TEXT_BYTES];
    snprintf(why, sizeof(why), "%.1200s%s", f->round.why, advice);
    end_as(f, FOLLOWER_GIVES_UP, why);
}

void takeover_consider(struct follower *f)
{
    const bool is_partial = f->round.outcome == ROUND_PARTIAL;
    const bool is_complete =
        f->round.outcome == ROUND_SOUND || (is_partial && f->options->accepts_incomplete);
    if (f->round.is_shedding) {
        round_begin(f);
    } else if (is_complete && f->has_primary_handed_over) {
        take_over(f);
    } else if (f->options->promotion != PROMOTION_IS(PLANNED)) {
        round_begin_later(f);
    } else if (f->incomplete_rounds >= ROUNDS_MAX || (is_partial && !is_complete)) {
        give_up_for_round(f);
    } else if (!is_complete) {
        follower_pause(f, retry_pause_ms(&f->retry, RETRY_FAILED), round_begin);
    } else if (f->options->accepts_incomplete && !f->is_primary_frozen) {
        ask_primary(f);
    } else {
        follower_ask(f, "standby_left_out", json_pack("{s:b}", "is_exact", takeover_is_exact(f)),
                     on_left_out);
    }
}
