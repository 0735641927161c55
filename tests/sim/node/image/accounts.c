// SPDX-License-Identifier: Apache-2.0
// Checks after each command, on every replica, that its queue can account for the messages that it has
// stored.
#include "node/queue/fifo/queue_fsm_account.h"
#include "tests/sim/node/kernel.h"

// The linker's --wrap option gives these names.
// NOLINTBEGIN(bugprone-reserved-identifier)
void __real_queue_fsm_apply(struct queue_fsm *f, uint64_t index, struct span payload,
                            struct queue_effects *fx);
void __wrap_queue_fsm_apply(struct queue_fsm *f, uint64_t index, struct span payload,
                            struct queue_effects *fx);

void __wrap_queue_fsm_apply(struct queue_fsm *f, uint64_t index, struct span payload,
                            struct queue_effects *fx)
{
    __real_queue_fsm_apply(f, index, payload, fx);
    if (!queue_account_is_balanced(f)) {
        kernel_panic("after entry %llu, a queue cannot account for the %llu messages that it has stored",
                     (unsigned long long)index, (unsigned long long)f->stored);
    }
}
// NOLINTEND(bugprone-reserved-identifier)
