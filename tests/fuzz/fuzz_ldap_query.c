// SPDX-License-Identifier: Apache-2.0
// links: all
// Any bytes as an LDAP query, which is evaluated if it is valid, and as a user's name. The name stays text in
// a DN, a filter and a regular expression.
#include "node/auth/ldap/query.h"
#include "node/broker/pattern.h"
#include "tests/fuzz/fuzz_main.h"

// Gives every outcome in turn. Its groups are members of each other.
static enum ldap_truth search(void *ctx, const struct ldap_search *s, struct ldap_results *out)
{
    uint32_t *turn = ctx;
    int depth = 0;
    for (const char *at = s->filter; *at; at++) {
        depth += (*at == '(') - (*at == ')');
        assert(depth <= 2 && (depth > 0) == (at[1] != '\0'));
    }
    const uint32_t outcome = ++*turn % 11;
    for (uint32_t i = 0; outcome < 8 && i < outcome % 3; i++, out->count++) {
        buf_str32(&out->texts, span_str(*turn % 4 == i ? "cn=a(" : i ? "cn=b" : "cn=c"));
    }
    return outcome < 8 ? TRUTH_YES : outcome == 8 ? TRUTH_NO : outcome == 9 ? TRUTH_UNKNOWN : TRUTH_FAILED;
}

static void check_query(struct span text, enum ldap_purpose purpose, const struct ldap_values *values)
{
    struct ldap_query query;
    struct buf error = {0};
    const bool is_valid = ldap_query_parse(text, purpose, &query, &error);
    assert(is_valid == (error.len == 0));
    uint32_t turn = (uint32_t)text.len;
    const struct ldap_directory directory = {search, &turn, "ou=groups"};
    for (uint32_t i = 0; is_valid && i < (purpose == PURPOSE_TAGS ? query.count : 1); i++) {
        ldap_query_evaluate(purpose == PURPOSE_TAGS ? &query.parts[i] : &query, values,
                            ldap_query_searches(&query) ? &directory : NULL);
    }
    ldap_query_deinit(&query);
    buf_deinit(&error);
}

static void check_dn(const struct ldap_values *values)
{
    struct buf dn = {0};
    ldap_template_fill("cn=${username}", PLACE_DN, values, &dn);
    for (size_t i = 3; i < dn.len; i += dn.ptr[i] == '\\' ? 2 : 1) {
        assert(!strchr(",+=\";<>", dn.ptr[i]) && (dn.ptr[i] != '\\' || i + 1 < dn.len));
    }
    buf_deinit(&dn);
}

static void check_regex(const char *template, const struct ldap_values *values)
{
    struct buf regex = {0}, other = {0};
    ldap_template_fill(template, PLACE_REGEX, values, &regex);
    struct matcher m;
    struct pattern p;
    matcher_init(&m);
    pattern_init(&p, (const char *)regex.ptr);
    buf_span_bytes(&other, values->of[VARIABLE_USERNAME]);
    assert(pattern_matches(&m, &p, buf_span(&other)));
    other.ptr[other.len / 2] ^= 1;
    assert(!pattern_matches(&m, &p, buf_span(&other)));
    pattern_deinit(&p);
    matcher_deinit(&m);
    buf_deinit(&regex);
    buf_deinit(&other);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct ldap_values values;
    ldap_values_init(&values, size > 0 ? span_of(data, size < 255 ? size : 255) : span_str("a"));
    check_dn(&values);
    check_regex("^${username}\\z", &values);
    check_regex("^\\Q${username}\\E\\z", &values);
    values.of[VARIABLE_USER_DN] = values.of[VARIABLE_NAME] = values.of[VARIABLE_USERNAME];
    values.of[VARIABLE_PERMISSION] = span_str("read");
    check_query(span_of(data, size), PURPOSE_TAGS, &values);
    check_query(span_of(data, size), PURPOSE_TOPIC, &values);
    return 0;
}

#ifndef FUZZ_ENGINE
static void add_query(struct buf *to, struct rng *rng, int depth)
{
    static const char *const leaves[] = {
        "{constant, true}",
        "{exists, \"ou=${username},\" \"dc=\\x{e9}\\101\\^a\"}",
        "{in_group, <<\"cn=${ad_user}\"/utf8>>, \"owner\"} % text\n",
        "{in_group_nested, \"cn=a\", \"member\", subtree}",
        "{equals, {attribute, \"${user_dn}\", \"mail\"}, {string, \"${username}\"}}",
        "{match, \"${username}\", \"^(a|${username})+\\\\.\"}",
        "{match, {attribute, \"cn=a\", \"cn\"}, {attribute, \"cn=b\", \"cn\"}}"};
    static const char *const around[][3] = {{"{'not', ", NULL, "}"},
                                            {"{'and', [", ", ", "]}"},
                                            {"{'or', [", ",\n", "]}"},
                                            {"{for, [{username, \"a\", ", "}, {vhost, \"/\", ", "}]}"}};
    if (depth == 0) {
        buf_printf(to, "%s", leaves[rng_below(rng, sizeof(leaves) / sizeof(leaves[0]))]);
        return;
    }
    const char *const *parts = around[rng_below(rng, sizeof(around) / sizeof(around[0]))];
    for (int i = 0; i < 2 && parts[i]; i++) {
        buf_printf(to, "%s", parts[i]);
        add_query(to, rng, depth - 1);
    }
    buf_printf(to, "%s", parts[2]);
}

static void fuzz_valid(struct buf *to, struct rng *rng)
{
    const bool is_tags = rng_below(rng, 4) == 0;
    buf_printf(to, "%s", is_tags ? "[{management, " : "");
    add_query(to, rng, (int)rng_below(rng, 4));
    buf_printf(to, "%s", is_tags ? "}]." : "");
}
#endif
