// SPDX-License-Identifier: Apache-2.0
// The codes by which a program tells one failure from another, so that no decision depends on the wording of
// a message. A code is the field "code" of an answer (docs/internals/management-protocol.md). Any thread.
#pragma once
#include <jansson.h>

// The names are sent, and the numbers are not. A failure gets a code once something needs to recognise it.
enum error_code {
    ERROR_CODE_NONE,
    ERROR_CODE_CHANGE_STOPPED,  // A deletion, move or replay has stopped, and the text says how far it came.
    ERROR_CODE_NO_TAG,          // The user has none of the tags that a login needs.
    ERROR_CODE_PAGE_OUT_OF_RANGE,
    ERROR_CODE_REBALANCE_IN_PROGRESS,
    ERROR_CODE_REMOVAL_REFUSED,  // Removing a replica would leave no majority, so it was not tried.
    ERROR_CODE_VHOST_PROTECTED,
    ERROR_CODES
};

// Adds the code to `answer`, which it takes and returns.
json_t *answer_with_code(json_t *answer, enum error_code code);
// ERROR_CODE_NONE also stands for a NULL answer, and for a code of a later release.
enum error_code answer_code(const json_t *answer);
