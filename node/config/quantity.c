// SPDX-License-Identifier: Apache-2.0
// Integers, durations and sizes as rabbitmq.conf writes them in default policies and limits.
#include "node/config/loader.h"
#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <strings.h>

struct unit {
    const char *name;
    int64_t factor;
};

static bool parse_integer(const char *text, int64_t *out, char **end)
{
    errno = 0;
    *out = strtoll(text, end, 10);
    return errno == 0 && isdigit((unsigned char)text[text[0] == '-']);
}

// Units of time are lower case only, because "M" and "D" mean months and days in a stream's max-age.
static int64_t factor_of_time(struct span name)
{
    static const struct unit units[] = {{"ms", 1},       {"s", 1000},      {"m", 60000},     {"h", 3600000},
                                        {"d", 86400000}, {"w", 604800000}, {"f", 1209600000}};
    for (size_t i = 0; i < sizeof(units) / sizeof(units[0]); i++) {
        if (span_equal(name, span_str(units[i].name))) {
            return units[i].factor;
        }
    }
    return 0;
}

// A sum of terms such as "1h" or "0.5s". The result is rounded to milliseconds.
static bool parse_duration(const char *text, int64_t *out)
{
    static const char digits[] = "0123456789";
    double sum_ms = 0;
    while (isdigit((unsigned char)text[0])) {
        size_t len = strspn(text, digits);
        len += text[len] == '.' && isdigit((unsigned char)text[len + 1]) ? 1 + strspn(text + len + 1, digits)
                                                                         : 0;
        const struct span unit = span_of(text + len, strcspn(text + len, digits));
        const int64_t factor = factor_of_time(unit);
        if (factor == 0) {
            return false;
        }
        sum_ms += strtod(text, NULL) * (double)factor;
        text += len + unit.len;
    }
    const bool is_valid = text[0] == '\0' && sum_ms < 0x1p53;
    *out = is_valid ? (int64_t)(sum_ms + 0.5) : 0;
    return is_valid;
}

static bool apply_size_unit(const char *name, int64_t *value)
{
    static const struct unit units[] = {{"", 1},          {"KB", 1 << 10},  {"MB", 1 << 20}, {"GB", 1 << 30},
                                        {"KiB", 1 << 10}, {"MiB", 1 << 20}, {"GiB", 1 << 30}};
    for (size_t i = 0; i < sizeof(units) / sizeof(units[0]); i++) {
        if (strcasecmp(name, units[i].name) == 0) {
            return !__builtin_mul_overflow(*value, units[i].factor, value);
        }
    }
    return false;
}

bool quantity_parse(enum config_kind kind, const char *text, int64_t *out)
{
    char *rest;
    if (!parse_integer(text, out, &rest) || (kind != CONFIG_INTEGER && text[0] == '-')) {
        return false;
    }
    if (kind == CONFIG_BYTES) {
        return apply_size_unit(rest, out);
    }
    return rest[0] == '\0' || (kind == CONFIG_DURATION && parse_duration(text, out));
}
