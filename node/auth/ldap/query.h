// SPDX-License-Identifier: Apache-2.0
// The queries that decide on tags and permissions (docs/reference/ldap.md). A parsed query never changes, so
// any thread may evaluate it.
#pragma once
#include "node/auth/ldap/template.h"

enum ldap_purpose { PURPOSE_TAGS, PURPOSE_VHOST, PURPOSE_RESOURCE, PURPOSE_TOPIC, LDAP_PURPOSES };

enum ldap_form {
    FORM_CONSTANT,
    FORM_EXISTS,
    FORM_IN_GROUP,
    FORM_IN_GROUP_NESTED,
    FORM_FOR,
    FORM_NOT,
    FORM_AND,
    FORM_OR,
    FORM_EQUALS,
    FORM_MATCH,
    FORM_STRING,  // This and the next give texts, and are the parts of the two before.
    FORM_ATTRIBUTE,
    FORM_TAGS,  // Its parts are evaluated one by one.
};

enum ldap_scope { SCOPE_ENTRY, SCOPE_CHILDREN, SCOPE_SUBTREE };

struct ldap_query {
    enum ldap_form form;
    bool constant;
    enum ldap_scope scope;  // Of nested groups.
    char *text;             // A DN or a string, with variables.
    char *attribute;
    struct ldap_query *parts;
    uint32_t count;
    // A part of `for` applies if `variable` has the value `label`. A part of the tags gives the tag `label`.
    enum ldap_variable variable;
    char *label;
};

// ---- query.c ----

// On failure it appends the place and the reason to `error`, and there is nothing to free.
MUST_USE bool ldap_query_parse(struct span source, enum ldap_purpose purpose, struct ldap_query *out,
                               struct buf *error);
void ldap_query_deinit(struct ldap_query *q);
bool ldap_query_has(const struct ldap_query *q, enum ldap_form form);
bool ldap_query_searches(const struct ldap_query *q);  // Whether it may need the directory.

// ---- evaluate.c ----

enum { LDAP_RESULTS_MAX = 4096 };  // Of one search, and of the groups that one user is in.

struct ldap_search {
    const char *base;
    enum ldap_scope scope;
    const char *filter;
    const char *attribute;  // The results are its values, or the DNs of the entries if it is NULL.
};

struct ldap_results {
    struct buf texts;  // Each as buf_str32 writes it.
    uint32_t count;
    bool is_cut;  // The search has failed at a size limit, and these are its first results.
};

enum ldap_truth {
    TRUTH_NO,
    TRUTH_YES,
    TRUTH_UNKNOWN,  // An entry that the query names is missing, or no part of `for` applies. It denies.
    TRUTH_FAILED    // The directory did not answer. It ends the evaluation.
};

struct ldap_directory {
    // Appends to `out`. TRUTH_YES: the search ran. TRUTH_NO: there is no such base. TRUTH_UNKNOWN: the server
    // does not tell.
    enum ldap_truth (*search)(void *ctx, const struct ldap_search *search, struct ldap_results *out);
    void *ctx;
    const char *group_base;
};

// `d` may be NULL if the query does not search.
enum ldap_truth ldap_query_evaluate(const struct ldap_query *q, const struct ldap_values *v,
                                    const struct ldap_directory *d);
