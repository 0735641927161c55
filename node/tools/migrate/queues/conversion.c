// SPDX-License-Identifier: Apache-2.0
#include "node/tools/migrate/queues/conversion.h"
#include "node/tools/migrate/losses.h"

json_t *conversion_judge(struct migration *m, struct conversion c)
{
    if (c.count == 0) {
        return NULL;
    }
    const struct loss loss = {"conversion", c.queue, c.count, "unconverted message"};
    json_t *text = json_sprintf("any from AMQP 1.0 lose properties such as subject, because %s", c.why);
    // Nothing may hold up an abort.
    const bool goes_on = losses_are_accepted(m) || m->is_abort || (m->remote && m->command->is_dry_run);
    if (m->is_abort && !losses_are_accepted(m) && !m->command->is_dry_run) {
        losses_record(m, loss, json_string_value(text));
    } else if (goes_on) {
        losses_foresee(m, loss, json_string_value(text));
    }
    json_decref(text);
    if (goes_on) {
        return NULL;
    }
    return json_sprintf("up to %llu messages may be of AMQP 1.0, and would lose properties such as subject, "
                        "because %s. With " BALANCE_FLAG " they move as AMQP 0-9-1",
                        (unsigned long long)c.count, c.why);
}
