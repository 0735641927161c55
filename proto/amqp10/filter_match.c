// SPDX-License-Identifier: Apache-2.0
// Runs a filter's program on a message, with the three-valued logic of SQL. An absent field is unknown, and
// so is the result of arithmetic that has none. Values of different types are unequal and have no order.
#include "node/base/steps.h"
#include "proto/amqp10/filter_program.h"
#include "proto/amqp10/sections.h"
#include <math.h>

enum {
    DEFAULT_PRIORITY = 4,  // AMQP 1.0, part 3, section 3.2.1.
    BYTES_PER_STEP = 16,
    STEPS_PER_ITEM = 4,      // Decoding a value, or one operation.
    STEPS_PER_MESSAGE = 32,  // Finding the sections, which is also charged by their size.
};

struct run {
    struct amqp10_sections sections;
    filter_find_fn *find;  // If it is set, it takes the place of the application properties.
    const void *ctx;
    int64_t now_ms;
    uint64_t steps;
};

static const struct filter_value UNKNOWN = {.type = FILTER_UNKNOWN};

static struct filter_value truth(bool is_true)
{
    return (struct filter_value){.type = FILTER_BOOL, .is_true = is_true};
}

static struct filter_value integer(filter_integer n)
{
    return (struct filter_value){.type = FILTER_INTEGER, .integer = n};
}

static struct filter_value real(double n)
{
    return (struct filter_value){.type = FILTER_REAL, .real = n};
}

struct filter_value filter_value_of(const struct amqp10_value *v)
{
    float single;
    double wide;
    if (v->type == AMQP10_NULL || v->type == AMQP10_BOOL) {
        return v->type == AMQP10_NULL ? UNKNOWN : truth(v->number != 0);
    }
    if (v->type <= AMQP10_ULONG) {
        return integer(v->number);
    }
    if (v->type <= AMQP10_LONG || v->type == AMQP10_TIMESTAMP) {
        return integer((int64_t)v->number);
    }
    if (v->type == AMQP10_FLOAT || v->type == AMQP10_DOUBLE) {
        memcpy(&single, &v->number, sizeof(single));
        memcpy(&wide, &v->number, sizeof(wide));
        return real(v->type == AMQP10_FLOAT ? (double)single : wide);
    }
    return (struct filter_value){.type = v->type <= AMQP10_SYMBOL ? FILTER_BYTES : FILTER_OTHER,
                                 .bytes = v->bytes};
}

static bool spend(struct run *r, uint64_t steps)
{
    r->steps += steps;
    return r->steps <= AMQP10_FILTER_STEPS_MAX;
}

// ---- reading the message ----

static struct filter_value read_field(struct run *r, const struct amqp10_value *list, uint32_t index)
{
    struct amqp10_value fields[FILTER_PROPERTY_FIELDS];
    amqp10_fields_read(list, fields, index + 1);
    spend(r, (uint64_t)index * STEPS_PER_ITEM);
    return filter_value_of(&fields[index]);
}

static bool find_application(struct run *r, struct span name, struct amqp10_value *out)
{
    struct amqp10_items items = amqp10_items_of(&r->sections.application_properties);
    for (struct amqp10_value key; amqp10_next(&items, &key) && amqp10_next(&items, out);) {
        if (span_equal(key.bytes, name)) {
            return true;
        }
        if (!spend(r, 2 * STEPS_PER_ITEM + key.bytes.len / BYTES_PER_STEP)) {
            break;
        }
    }
    return false;
}

static struct filter_value operand(struct run *r, const struct filter_op *op, struct span text)
{
    struct amqp10_value found;
    struct filter_value v = op->constant;
    switch (op->code) {
    case FILTER_PROPERTY:
        return read_field(r, &r->sections.properties, op->count);
    case FILTER_APPLICATION:
        if (r->find) {
            return r->find(r->ctx, text, &r->steps);
        }
        return find_application(r, text, &found) ? filter_value_of(&found) : UNKNOWN;
    case FILTER_HOLDS_NULL:
        return truth(find_application(r, text, &found) && found.type == AMQP10_NULL);
    case FILTER_PRIORITY:
        v = read_field(r, &r->sections.header, AMQP10_PRIORITY);
        return v.type == FILTER_UNKNOWN ? integer(DEFAULT_PRIORITY) : v;
    case FILTER_NOW:
        return integer(r->now_ms);
    default:
        return v.type == FILTER_BYTES ? (struct filter_value){.type = FILTER_BYTES, .bytes = text} : v;
    }
}

// ---- LIKE ----

static size_t behind_character(struct span text, size_t at)
{
    for (at++; at < text.len && (text.ptr[at] & 0xc0) == 0x80;) {
        at++;
    }
    return at;
}

// Where, from `at` on, the literal bytes at the start of `pattern` next occur. SIZE_MAX: nowhere.
static size_t find_start(struct run *r, struct span text, size_t at, struct span pattern)
{
    size_t len = 0;
    while (len < pattern.len && pattern.ptr[len] < FILTER_ANY_CHARACTER) {
        len++;
    }
    const uint8_t *found = memmem(text.ptr + at, text.len - at, pattern.ptr, len);
    const size_t end = found ? (size_t)(found - text.ptr) : text.len;
    spend(r, STEPS_PER_ITEM + len + (end - at) / BYTES_PER_STEP);
    return found ? end : SIZE_MAX;
}

// After a mismatch only the latest % takes one more character. An earlier one never needs to, so the work is
// at most the product of the two lengths.
static bool is_like(struct run *r, struct span text, struct span pattern)
{
    size_t at = 0, next = 0;
    size_t retry_at = 0,
           retry_next = 0;  // Behind the latest %, in the text and in the pattern. 0: there is none.
    while (at != SIZE_MAX && spend(r, 1)) {
        const int wanted = next < pattern.len ? pattern.ptr[next] : -1;
        if (wanted == FILTER_ANY_TEXT && next + 1 == pattern.len) {
            return true;
        }
        if (wanted == FILTER_ANY_TEXT) {
            retry_next = next + 1;
        } else if (at == text.len) {
            return wanted < 0;
        } else if (wanted == FILTER_ANY_CHARACTER || wanted == text.ptr[at]) {
            const size_t behind = wanted == FILTER_ANY_CHARACTER ? behind_character(text, at) : at + 1;
            spend(r, (behind - at) / 4);
            at = behind;
            next++;
            continue;
        } else if (retry_next == 0) {
            return false;
        } else {
            at = behind_character(text, retry_at);
        }
        next = retry_next;
        at = retry_at = find_start(r, text, at, span_of(pattern.ptr + next, pattern.len - next));
    }
    return false;
}

// ---- operators ----

static bool is_number(struct filter_value v)
{
    return v.type == FILTER_INTEGER || v.type == FILTER_REAL;
}

static double real_of(struct filter_value v)
{
    return v.type == FILTER_REAL ? v.real : (double)v.integer;
}

// An integer that overflows becomes a double.
static struct filter_value calculate(enum filter_code code, struct filter_value a, struct filter_value b)
{
    if (!is_number(a) || !is_number(b)) {
        return UNKNOWN;
    }
    const bool is_exact = a.type == FILTER_INTEGER && b.type == FILTER_INTEGER;
    const double x = real_of(a), y = real_of(b);
    filter_integer n;
    switch (code) {
    case FILTER_ADD:
        return is_exact && !__builtin_add_overflow(a.integer, b.integer, &n) ? integer(n) : real(x + y);
    case FILTER_SUBTRACT:
        return is_exact && !__builtin_sub_overflow(a.integer, b.integer, &n) ? integer(n) : real(x - y);
    case FILTER_MULTIPLY:
        return is_exact && !__builtin_mul_overflow(a.integer, b.integer, &n) ? integer(n) : real(x * y);
    case FILTER_DIVIDE:
        return y == 0 ? UNKNOWN : real(x / y);
    default:
        return !is_exact || b.integer == 0 ? UNKNOWN : integer(b.integer == -1 ? 0 : a.integer % b.integer);
    }
}

static struct filter_value compare(struct run *r, enum filter_code code, struct filter_value a,
                                   struct filter_value b)
{
    int order;
    if (a.type == FILTER_UNKNOWN || b.type == FILTER_UNKNOWN) {
        return UNKNOWN;
    }
    if (a.type == FILTER_INTEGER && b.type == FILTER_INTEGER) {
        order = (a.integer > b.integer) - (a.integer < b.integer);
    } else if (is_number(a) && is_number(b) && !isunordered(real_of(a), real_of(b))) {
        order = (real_of(a) > real_of(b)) - (real_of(a) < real_of(b));
    } else if (a.type == FILTER_BYTES && b.type == FILTER_BYTES) {
        const size_t shorter = a.bytes.len < b.bytes.len ? a.bytes.len : b.bytes.len;
        order = spend(r, shorter / BYTES_PER_STEP) ? span_compare(a.bytes, b.bytes) : 0;
    } else {
        const bool is_equal = a.type == FILTER_BOOL && b.type == FILTER_BOOL && a.is_true == b.is_true;
        return truth(code == (is_equal ? FILTER_EQUAL : FILTER_UNEQUAL));
    }
    if (order == 0) {
        return truth(code == FILTER_EQUAL || code == FILTER_LESS_OR_EQUAL || code == FILTER_GREATER_OR_EQUAL);
    }
    return truth(code == FILTER_UNEQUAL ||
                 (order < 0 ? code == FILTER_LESS || code == FILTER_LESS_OR_EQUAL : code >= FILTER_GREATER));
}

static bool is(struct filter_value v, bool is_true)
{
    return v.type == FILTER_BOOL && v.is_true == is_true;
}

static struct filter_value apply_binary(struct run *r, enum filter_code code, struct filter_value a,
                                        struct filter_value b)
{
    if (code == FILTER_AND || code == FILTER_OR) {
        const bool decisive = code == FILTER_OR;
        return is(a, decisive) || is(b, decisive)     ? truth(decisive)
               : is(a, !decisive) && is(b, !decisive) ? truth(!decisive)
                                                      : UNKNOWN;
    }
    return code < FILTER_ADD ? compare(r, code, a, b) : calculate(code, a, b);
}

static bool is_among(struct run *r, struct span text, struct span candidates)
{
    spend(r, candidates.len / BYTES_PER_STEP);
    for (struct reader rest = reader_of(candidates); reader_left(&rest) > 0 && spend(r, 1);) {
        if (span_equal(reader_str32(&rest), text)) {
            return true;
        }
    }
    return false;
}

static struct filter_value apply_unary(struct run *r, enum filter_code code, struct span text,
                                       struct filter_value v)
{
    switch (code) {
    case FILTER_NOT:
        return v.type == FILTER_BOOL ? truth(!v.is_true) : UNKNOWN;
    case FILTER_IS_NULL:
        return truth(v.type == FILTER_UNKNOWN);
    case FILTER_NEGATE:
    case FILTER_POSITIVE:
        return calculate(code == FILTER_NEGATE ? FILTER_SUBTRACT : FILTER_ADD, integer(0), v);
    case FILTER_LIKE:
        return v.type == FILTER_BYTES ? truth(is_like(r, v.bytes, text)) : UNKNOWN;
    case FILTER_IN_TEXTS:
        return v.type == FILTER_UNKNOWN ? UNKNOWN
                                        : truth(v.type == FILTER_BYTES && is_among(r, v.bytes, text));
    default:
        if (v.type != FILTER_BYTES || v.bytes.len < text.len || !spend(r, text.len / BYTES_PER_STEP)) {
            return truth(false);
        }
        const size_t at = code == FILTER_SUFFIX ? v.bytes.len - text.len : 0;
        return truth(span_equal(span_of(v.bytes.ptr + at, text.len), text));
    }
}

// `values` has the value that is looked for, and then the candidates.
static struct filter_value apply_in(struct run *r, const struct filter_value *values, uint32_t count)
{
    bool is_found = false;
    for (uint32_t i = 1; i <= count && !is_found; i++) {
        is_found = is(compare(r, FILTER_EQUAL, values[0], values[i]), true);
    }
    return values[0].type == FILTER_UNKNOWN ? UNKNOWN : truth(is_found);
}

static struct filter_value apply_between(struct run *r, const struct filter_value *values)
{
    const struct filter_value low = compare(r, FILTER_GREATER_OR_EQUAL, values[0], values[1]);
    const struct filter_value high = compare(r, FILTER_LESS_OR_EQUAL, values[0], values[2]);
    return low.type == FILTER_UNKNOWN || high.type == FILTER_UNKNOWN ? UNKNOWN
                                                                     : truth(low.is_true && high.is_true);
}

// Returns the new height of the stack.
static uint32_t apply(struct run *r, const struct filter_op *op, struct span text, struct filter_value *stack,
                      uint32_t height)
{
    const uint32_t taken = op->code <= FILTER_NOW  ? 0
                           : op->code < FILTER_AND ? 1
                           : op->code < FILTER_IN  ? 2
                           : op->code == FILTER_IN ? op->count + 1
                                                   : 3;
    assert(height >= taken);
    assert(height - taken < FILTER_STACK_MAX);
    struct filter_value *first = &stack[height - taken];
    *first = op->code == FILTER_IN ? apply_in(r, first, op->count)
             : taken == 3          ? apply_between(r, first)
             : taken == 2          ? apply_binary(r, op->code, first[0], first[1])
             : taken == 1          ? apply_unary(r, op->code, text, first[0])
                                   : operand(r, op, text);
    return height - taken + 1;
}

static bool run_program(struct run *r, const struct filter_program *p)
{
    struct filter_value stack[FILTER_STACK_MAX];
    uint32_t height = 0;
    struct reader ops = reader_of(buf_span(&p->ops));
    const uint8_t *texts = reader_of(buf_span(&p->texts)).ptr;
    for (struct filter_op op; reader_left(&ops) > 0 && spend(r, STEPS_PER_ITEM);) {
        memcpy(&op, reader_take(&ops, sizeof(op)), sizeof(op));
        height = apply(r, &op, span_of(texts + op.text_at, op.text_len), stack, height);
    }
    bool is_match = r->steps <= AMQP10_FILTER_STEPS_MAX;
    for (uint32_t i = 0; i < height; i++) {
        is_match = is_match && is(stack[i], true);
    }
    return is_match;
}

bool filter_run(const struct filter_program *p, struct span message, int64_t now_ms, uint64_t *steps)
{
    struct run r = {.now_ms = now_ms};
    if (amqp10_sections_read(message, &r.sections) != RC_OK) {
        r.sections = (struct amqp10_sections){0};
    }
    const bool is_match = run_program(&r, p);
    const uint64_t spent = r.steps + STEPS_PER_MESSAGE + message.len / BYTES_PER_STEP;
    *steps += spent;
    steps_add(spent);
    return is_match;
}

bool filter_run_on(const struct filter_program *p, filter_find_fn *find, const void *ctx, uint64_t *steps)
{
    struct run r = {.find = find, .ctx = ctx};
    const bool is_match = run_program(&r, p);
    *steps += r.steps;
    steps_add(r.steps);
    return is_match;
}
