// SPDX-License-Identifier: Apache-2.0
#include "node/auth/principal.h"
#include "node/base/mem.h"
#include <stdlib.h>

void principal_init(struct principal *p)
{
    *p = (struct principal){.max_connections = -1, .max_channels = -1};
}

void principal_deinit(struct principal *p)
{
    for (uint32_t i = 0; i < p->tags_count; i++) {
        free(p->tags[i]);
    }
    free(p->tags);
    grants_release(p->grants);
    principal_init(p);
}

bool principal_set_name(struct principal *p, struct span name)
{
    const bool fits = name.len > 0 && name.len < sizeof(p->name) && !memchr(name.ptr, 0, name.len);
    if (fits) {
        memmove(p->name, name.ptr, name.len);
    }
    p->name[fits ? name.len : 0] = '\0';
    return fits;
}

static uint8_t roles_of(const char *tag)
{
    if (strcmp(tag, "administrator") == 0) {
        return USER_ADMINISTRATOR | USER_MONITORING | USER_POLICYMAKER | USER_MANAGEMENT;
    }
    if (strcmp(tag, "monitoring") == 0) {
        return USER_MONITORING | USER_MANAGEMENT;
    }
    if (strcmp(tag, "policymaker") == 0) {
        return USER_POLICYMAKER | USER_MANAGEMENT;
    }
    return strcmp(tag, "management") == 0 ? USER_MANAGEMENT : 0;
}

static void apply_tag(struct principal *p, const char *tag)
{
    p->roles |= roles_of(tag);
    p->is_impersonator |= strcmp(tag, "impersonator") == 0;
}

void principal_add_tag(struct principal *p, struct span tag)
{
    char *copy = mem_strndup(tag.ptr, tag.len);
    p->tags = mem_realloc(p->tags, (p->tags_count + 1) * sizeof(*p->tags));
    p->tags[p->tags_count++] = copy;
    apply_tag(p, copy);
}

void principal_keep_tags(struct principal *p, uint32_t count)
{
    while (p->tags_count > count) {
        free(p->tags[--p->tags_count]);
    }
    p->roles = 0;
    p->is_impersonator = false;
    for (uint32_t i = 0; i < p->tags_count; i++) {
        apply_tag(p, p->tags[i]);
    }
}

void principal_copy(struct principal *to, const struct principal *from)
{
    assert(!grants_are_asked(from->grants));
    *to = *from;
    to->tags = NULL;
    to->tags_count = 0;
    for (uint32_t i = 0; i < from->tags_count; i++) {
        principal_add_tag(to, span_str(from->tags[i]));
    }
    to->grants = from->grants ? grants_create() : NULL;
    struct grant grant;
    for (size_t i = 0; from->grants && grants_at(from->grants, i, &grant); i++) {
        const bool is_valid = grants_add(to->grants, &grant);
        assert(is_valid);
    }
}

bool principal_grant(struct principal *p, const struct grant *grant)
{
    p->grants = p->grants ? p->grants : grants_create();
    return grants_add(p->grants, grant);
}
