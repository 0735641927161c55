// SPDX-License-Identifier: Apache-2.0
// links: all
// Any bytes as the selector of a binding of x-jms-topic. It is refused with a reason, or it runs within its
// steps on headers of every type, and its negation never holds together with it.
#include "node/message/jms_selector.h"
#include "proto/amqp09/table.h"
#include "proto/amqp10/filter_program.h"
#include "tests/fuzz/fuzz_main.h"

static void put_headers(struct buf *to)
{
    table_put_i64(to, "n", INT64_MIN);
    table_put_i64(to, "one", 1);
    table_put_bool(to, "flag", true);
    table_put_text(to, "city", "B\xc3\xa4r_%");
    table_put_text(to, "bytes", "\xff\xfe\xc3");
    table_put_text(to, "empty", "");
}

static bool matches(const struct jms_selector *s, struct span headers)
{
    uint64_t steps = 0;
    const bool is_match = jms_selector_matches(s, headers, &steps);
    assert(steps > 0);
    assert(!is_match || steps <= AMQP10_FILTER_STEPS_MAX);
    return is_match;
}

// NULL if the source cannot stand inside another term, or has no room for one more level.
static struct jms_selector *negation_of(struct span source)
{
    while (source.len > 0 && source.ptr[source.len - 1] == '.') {
        source.len--;
    }
    struct buf text = {0};
    buf_printf(&text, "{'not',");
    buf_span_bytes(&text, source);
    buf_printf(&text, "\n}.");
    const char *error;
    struct jms_selector *s = jms_selector_create(buf_span(&text), &error);
    buf_deinit(&text);
    return s;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const char *error = NULL;
    struct jms_selector *s = jms_selector_create(span_of(data, size), &error);
    assert((s == NULL) == (error != NULL));
    if (!s) {
        return 0;
    }
    struct buf headers = {0};
    (void)matches(s, buf_span(&headers));
    put_headers(&headers);
    const bool is_match = matches(s, buf_span(&headers));
    struct jms_selector *negation = negation_of(span_of(data, size));
    assert(!negation || !matches(negation, buf_span(&headers)) || !is_match);
    jms_selector_destroy(negation);
    jms_selector_destroy(s);
    buf_deinit(&headers);
    return 0;
}

#ifndef FUZZ_ENGINE
#define ONE_OF(rng, list) ((list)[rng_below(rng, sizeof(list) / sizeof((list)[0]))])

static void put_expression(struct buf *to, struct rng *rng, uint32_t depth)
{
    static const char *const leaves[] = {"{'ident',<<\"n\">>}",
                                         "{'ident',<<\"one\">>}",
                                         "{'ident',<<\"flag\">>}",
                                         "{'ident',<<\"city\">>}",
                                         "{'ident',<<\"bytes\">>}",
                                         "{'ident',<<\"absent\">>}",
                                         "true",
                                         "0",
                                         "-1",
                                         "99999999999999999999",
                                         "1.0e308",
                                         "<<>>",
                                         "<<\"B\">>"};
    // Each $ stands for another expression.
    static const char *const forms[] = {"{'not',$}",
                                        "{'-',$}",
                                        "{'not_null',$}",
                                        "{'and',$,$}",
                                        "{'or',$,$}",
                                        "{'=',$,$}",
                                        "{'>',$,$}",
                                        "{'*',$,$}",
                                        "{'/',$,$}",
                                        "{'between',$,$,$}",
                                        "{'not_between',$,{'range',$,$}}",
                                        "{'in',$,[]}",
                                        "{'in',$,[<<\"B\">>,<<>>]}",
                                        "{'not_in',$,[1,<<\"B\">>,true]}",
                                        "{'like',$,<<\"%_r%%\">>,no_escape}",
                                        "{'like',$,<<>>,<<\"!\">>}",
                                        "{'like',$,<<\"B\",195,164,\"%\">>,<<195>>}",
                                        "{'not_like',$,<<\"B%!_!%!\">>,<<\"!\">>}"};
    for (const char *p = depth == 0 ? ONE_OF(rng, leaves) : ONE_OF(rng, forms); *p != '\0'; p++) {
        if (*p == '$') {
            put_expression(to, rng, (uint32_t)rng_below(rng, depth));
        } else {
            buf_u8(to, (uint8_t)*p);
        }
    }
}

static void fuzz_valid(struct buf *to, struct rng *rng)
{
    put_expression(to, rng, (uint32_t)rng_below(rng, 7));
    buf_u8(to, '.');
}
#endif
