// SPDX-License-Identifier: Apache-2.0
// The answer of browse and find_messages. Both the node and warrenctl, which joins pages, make it. Any
// thread.
#pragma once
#include "node/mgmt/json.h"

// Takes the answer's object, and adds the rows, the warnings and the exit code that follow from it.
json_t *message_page_answer(json_t *page);
// Appends a sentence about messages that could not be read, if there are any.
void message_page_warn_unreadable(struct buf *warning, json_int_t count);
