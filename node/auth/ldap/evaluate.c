// SPDX-License-Identifier: Apache-2.0
// Evaluates a query. `not` leaves TRUTH_UNKNOWN as it is, so a misspelt group never allows anything.
#include "node/auth/ldap/query.h"
#include "node/base/map.h"
#include "node/base/mem.h"
#include "node/base/reader.h"
#include "node/broker/pattern.h"
#include <stdlib.h>

enum { MEMBERS_PER_SEARCH = 32 };

static const char any_entry[] = "(objectClass=*)";

struct evaluation {
    const struct ldap_values *values;
    const struct ldap_directory *directory;
};

static enum ldap_truth truth_of(bool b)
{
    return b ? TRUTH_YES : TRUTH_NO;
}

static bool has_nul(struct span s)
{
    return s.len > 0 && memchr(s.ptr, 0, s.len);
}

// Searches the one entry that q->text names.
static enum ldap_truth read_entry(const struct evaluation *e, const struct ldap_query *q, const char *filter,
                                  const char *attribute, struct ldap_results *out)
{
    struct buf dn = {0};
    ldap_template_fill(q->text, PLACE_DN, e->values, &dn);
    const struct ldap_search search = {(const char *)dn.ptr, SCOPE_ENTRY, filter, attribute};
    // The empty DN is the server's own entry, which always exists.
    const bool is_dn = dn.len > 0 && !has_nul(buf_span(&dn));
    const enum ldap_truth truth = is_dn ? e->directory->search(e->directory->ctx, &search, out) : TRUTH_NO;
    buf_deinit(&dn);
    return truth;
}

static enum ldap_truth exists(const struct evaluation *e, const struct ldap_query *q)
{
    struct ldap_results found = {0};
    const enum ldap_truth truth = read_entry(e, q, any_entry, NULL, &found);
    buf_deinit(&found.texts);
    return truth == TRUTH_YES ? truth_of(found.count > 0) : truth;
}

static enum ldap_truth in_group(const struct evaluation *e, const struct ldap_query *q)
{
    struct buf filter = {0};
    struct ldap_results found = {0};
    ldap_filter_equal(&filter, q->attribute, e->values->of[VARIABLE_USER_DN]);
    const enum ldap_truth truth = read_entry(e, q, (const char *)filter.ptr, NULL, &found);
    buf_deinit(&filter);
    buf_deinit(&found.texts);
    return truth == TRUTH_YES ? truth_of(found.count > 0) : truth == TRUTH_NO ? TRUTH_UNKNOWN : truth;
}

// ---- nested groups ----

// A breadth-first search from the user through the groups that it is in.
struct climb {
    struct buf members;  // The user and the groups found so far, each as buf_str32 writes it.
    size_t done;         // The bytes of those whose groups have been searched for.
    struct map seen;
};

static void add_member(struct climb *c, struct span dn)
{
    if (!map_get_bytes(&c->seen, dn)) {
        map_put_bytes(&c->seen, dn, c);
        buf_str32(&c->members, dn);
    }
}

// Appends the groups that match `members`, other than those that `groups` has already.
static enum ldap_truth search_groups(const struct evaluation *e, const struct ldap_query *q,
                                     struct span members, struct ldap_results *groups)
{
    struct buf filter = {0};
    if (groups->count == 0) {
        buf_span_bytes(&filter, members);
    } else {
        buf_printf(&filter, "(&%.*s(!(|", (int)members.len, (const char *)members.ptr);
        for (struct reader r = reader_of(buf_span(&groups->texts)); reader_left(&r) > 0;) {
            ldap_filter_equal(&filter, "entryDN", reader_str32(&r));
        }
        buf_printf(&filter, ")))");
    }
    buf_u8(&filter, 0);
    const struct ldap_search search = {e->directory->group_base, q->scope, (const char *)filter.ptr, NULL};
    groups->is_cut = false;
    const enum ldap_truth truth = e->directory->search(e->directory->ctx, &search, groups);
    buf_deinit(&filter);
    return truth;
}

// A server limits the entries of one search, and OpenLDAP counts those of all pages together. So a search
// that was cut is repeated without what it has found. A server that lacks entryDN (RFC 5020) then finds
// nothing.
static enum ldap_truth search_all_groups(const struct evaluation *e, const struct ldap_query *q,
                                         struct span members, struct ldap_results *groups)
{
    enum ldap_truth truth = search_groups(e, q, members, groups);
    while (groups->is_cut && groups->count < LDAP_RESULTS_MAX) {
        const uint32_t count_before = groups->count;
        truth = search_groups(e, q, members, groups);
        if (groups->count == count_before) {
            return TRUTH_FAILED;
        }
    }
    return truth;
}

static enum ldap_truth climb_step(const struct evaluation *e, const struct ldap_query *q, struct climb *c)
{
    struct buf filter = {0};
    struct reader members = reader_of(span_of(c->members.ptr + c->done, c->members.len - c->done));
    buf_printf(&filter, "(|");
    for (int i = 0; i < MEMBERS_PER_SEARCH && reader_left(&members) > 0; i++) {
        ldap_filter_equal(&filter, q->attribute, reader_str32(&members));
    }
    buf_u8(&filter, ')');
    c->done = c->members.len - reader_left(&members);
    struct ldap_results groups = {0};
    const enum ldap_truth truth = search_all_groups(e, q, buf_span(&filter), &groups);
    for (struct reader r = reader_of(buf_span(&groups.texts)); reader_left(&r) > 0;) {
        add_member(c, reader_str32(&r));
    }
    buf_deinit(&groups.texts);
    buf_deinit(&filter);
    return truth;
}

// `group` is spelt as the server does it, so equal DNs are equal bytes.
static enum ldap_truth climb_to(const struct evaluation *e, const struct ldap_query *q, struct span group)
{
    struct climb c = {0};
    map_init_bytes(&c.seen);
    buf_str32(&c.members, e->values->of[VARIABLE_USER_DN]);
    enum ldap_truth truth = TRUTH_NO;
    while (truth == TRUTH_NO && c.done < c.members.len) {
        const enum ldap_truth step = climb_step(e, q, &c);
        if (map_get_bytes(&c.seen, group)) {
            truth = TRUTH_YES;
        } else if (step != TRUTH_YES || map_count(&c.seen) > LDAP_RESULTS_MAX) {
            truth = step == TRUTH_FAILED ? TRUTH_FAILED : TRUTH_UNKNOWN;
        }
    }
    map_deinit(&c.seen);
    buf_deinit(&c.members);
    return truth;
}

static enum ldap_truth in_group_nested(const struct evaluation *e, const struct ldap_query *q)
{
    struct ldap_results found = {0};
    enum ldap_truth truth = read_entry(e, q, any_entry, NULL, &found);
    if (truth != TRUTH_FAILED) {
        struct reader r = reader_of(buf_span(&found.texts));
        truth = found.count == 1 ? climb_to(e, q, reader_str32(&r)) : TRUTH_UNKNOWN;
    }
    buf_deinit(&found.texts);
    return truth;
}

// ---- texts ----

// Returns TRUTH_YES if `out` has the texts. An entry may have none for an attribute.
static enum ldap_truth texts_of(const struct evaluation *e, const struct ldap_query *q, enum ldap_place place,
                                struct ldap_results *out)
{
    if (q->form == FORM_ATTRIBUTE) {
        const enum ldap_truth truth = read_entry(e, q, any_entry, q->attribute, out);
        return truth == TRUTH_NO ? TRUTH_UNKNOWN : truth;
    }
    struct buf text = {0};
    ldap_template_fill(q->text, place, e->values, &text);
    buf_str32(&out->texts, buf_span(&text));
    out->count = 1;
    buf_deinit(&text);
    return TRUTH_YES;
}

static enum ldap_truth any_equals(const struct ldap_results *a, const struct ldap_results *b)
{
    if (a->count > 1 && b->count > 1) {
        return truth_of(span_equal(buf_span(&a->texts), buf_span(&b->texts)));
    }
    for (struct reader left = reader_of(buf_span(&a->texts)); reader_left(&left) > 0;) {
        const struct span text = reader_str32(&left);
        for (struct reader right = reader_of(buf_span(&b->texts)); reader_left(&right) > 0;) {
            if (span_equal(text, reader_str32(&right))) {
                return TRUTH_YES;
            }
        }
    }
    return TRUTH_NO;
}

static enum ldap_truth matches(struct matcher *m, const struct ldap_results *texts, struct span regex,
                               uint64_t *reserve)
{
    char *terminated = mem_strndup(regex.ptr, regex.len);
    struct pattern p;
    pattern_init(&p, terminated);
    free(terminated);
    enum ldap_truth truth = !has_nul(regex) && pattern_compile(&p) ? TRUTH_NO : TRUTH_UNKNOWN;
    for (struct reader r = reader_of(buf_span(&texts->texts)); truth == TRUTH_NO && reader_left(&r) > 0;) {
        const enum pattern_result result = pattern_match(m, &p, reader_str32(&r), reserve);
        truth = result == PATTERN_GAVE_UP ? TRUTH_UNKNOWN : truth_of(result == PATTERN_MATCH);
    }
    pattern_deinit(&p);
    return truth;
}

static enum ldap_truth any_matches(const struct ldap_results *texts, const struct ldap_results *regexes)
{
    if (texts->count > 1 && regexes->count > 1) {
        return TRUTH_UNKNOWN;  // The work would be their product.
    }
    struct matcher m;
    matcher_init(&m);
    uint64_t reserve = PATTERN_STEPS_MAX;
    enum ldap_truth truth = TRUTH_NO;
    for (struct reader r = reader_of(buf_span(&regexes->texts)); truth != TRUTH_YES && reader_left(&r) > 0;) {
        const enum ldap_truth one = matches(&m, texts, reader_str32(&r), &reserve);
        truth = one == TRUTH_NO ? truth : one;
    }
    matcher_deinit(&m);
    return truth;
}

static enum ldap_truth compare(const struct evaluation *e, const struct ldap_query *q)
{
    struct ldap_results left = {0}, right = {0};
    enum ldap_truth truth = texts_of(e, &q->parts[0], PLACE_TEXT, &left);
    if (truth == TRUTH_YES) {
        truth = texts_of(e, &q->parts[1], q->form == FORM_MATCH ? PLACE_REGEX : PLACE_TEXT, &right);
    }
    if (truth == TRUTH_YES) {
        truth = q->form == FORM_MATCH ? any_matches(&left, &right) : any_equals(&left, &right);
    }
    buf_deinit(&left.texts);
    buf_deinit(&right.texts);
    return truth;
}

// ---- logic ----

static enum ldap_truth evaluate(const struct evaluation *e, const struct ldap_query *q);

// `decisive` ends the evaluation: TRUTH_NO for `and`, TRUTH_YES for `or`.
static enum ldap_truth combine(const struct evaluation *e, const struct ldap_query *q,
                               enum ldap_truth decisive)
{
    enum ldap_truth truth = truth_of(decisive == TRUTH_NO);
    for (uint32_t i = 0; i < q->count; i++) {
        const enum ldap_truth part = evaluate(e, &q->parts[i]);
        if (part == decisive || part == TRUTH_FAILED) {
            return part;
        }
        truth = part == TRUTH_UNKNOWN ? part : truth;
    }
    return truth;
}

static enum ldap_truth choose(const struct evaluation *e, const struct ldap_query *q)
{
    for (uint32_t i = 0; i < q->count; i++) {
        const struct span value = e->values->of[q->parts[i].variable];
        if (value.ptr && span_equal(value, span_str(q->parts[i].label))) {
            return evaluate(e, &q->parts[i]);
        }
    }
    return TRUTH_UNKNOWN;
}

static enum ldap_truth negate(enum ldap_truth truth)
{
    return truth == TRUTH_YES || truth == TRUTH_NO ? truth_of(truth == TRUTH_NO) : truth;
}

static enum ldap_truth evaluate(const struct evaluation *e, const struct ldap_query *q)
{
    switch (q->form) {
    case FORM_CONSTANT:
        return truth_of(q->constant);
    case FORM_EXISTS:
        return exists(e, q);
    case FORM_IN_GROUP:
        return in_group(e, q);
    case FORM_IN_GROUP_NESTED:
        return in_group_nested(e, q);
    case FORM_FOR:
        return choose(e, q);
    case FORM_NOT:
        return negate(evaluate(e, q->parts));
    case FORM_AND:
        return combine(e, q, TRUTH_NO);
    case FORM_OR:
        return combine(e, q, TRUTH_YES);
    default:
        assert(q->form == FORM_EQUALS || q->form == FORM_MATCH);
        return compare(e, q);
    }
}

enum ldap_truth ldap_query_evaluate(const struct ldap_query *q, const struct ldap_values *v,
                                    const struct ldap_directory *d)
{
    return evaluate(&(struct evaluation){v, d}, q);
}
