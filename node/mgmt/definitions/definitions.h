// SPDX-License-Identifier: Apache-2.0
// Definitions: users, vhosts, policies and topology as one JSON document in RabbitMQ's format
// (docs/definitions.md). A document is an object of sections, each an array of entries (entry.h).
#pragma once
#include "node/mgmt/definitions/entry.h"
#include "node/mgmt/document.h"

// The global parameter that holds the digest of what was last imported with "skip if unchanged".
#define DEFINITIONS_DIGEST "imported_definition_hash"

// In the order in which they are imported: an entry depends only on entries of earlier sections.
enum definitions_section {
    SECTION_USERS,
    SECTION_VHOSTS,
    SECTION_EXCHANGES,
    SECTION_TOPIC_PERMISSIONS,  // Before the permissions, so that a user never has wider access than
                                // intended.
    SECTION_PERMISSIONS,
    SECTION_GLOBAL_PARAMETERS,
    SECTION_POLICIES,
    SECTION_PARAMETERS,
    SECTION_QUEUES,
    SECTION_BINDINGS,
    SECTIONS,
};
struct section_kind {
    const char *key;
    entry_put_fn *put;
    bool is_in_vhost_file;  // The definitions of a single vhost have it.
};
extern const struct section_kind definitions_sections[SECTIONS];

// ---- definitions_read.c; any thread ----

// Appends the sections of `more` to those of `all`. Returns false if one is no array.
MUST_USE bool definitions_merge(json_t *all, json_t *more, struct buf *why);
// Rewrites what older versions of RabbitMQ export, and removes entries that cannot or need not be imported.
// With a `vhost`, all entries are moved there. Every change that matters adds a line to the array `warnings`.
// An entry that is removed becomes null, so that the others keep their positions.
MUST_USE bool definitions_prepare(json_t *document, const char *vhost, json_t *warnings, struct buf *why);
// The same for the definitions of a backup, whose queues stay as they are.
MUST_USE bool definitions_prepare_backup(json_t *document, json_t *warnings, struct buf *why);
// Appends where an entry stands and what it names, such as "queues[3] 'orders' in vhost '/': ".
void definitions_describe(enum definitions_section section, size_t index, json_t *entry, struct buf *to);
void definitions_warn(json_t *warnings, enum definitions_section section, size_t index, json_t *entry,
                      const char *text);

// ---- worker 0 ----

// definitions_check.c: checks a prepared document, also against what exists, and changes nothing.
MUST_USE bool definitions_check(struct broker *b, json_t *document, struct buf *why);
// The same check, but each entry that fails it is reported and becomes null.
typedef void definitions_refused_fn(void *ctx, enum definitions_section section, json_t *entry,
                                    struct span why);
// No max-queues applies to the queues of a backup.
void definitions_remove_refused(struct broker *b, json_t *document, bool is_backup,
                                definitions_refused_fn *refused, void *ctx);
// definitions_export.c: everything, or what is in one vhost. Returns a new reference.
json_t *definitions_export(struct broker *b, struct broker_vhost *only);
// Everything, with what only Warren can load again: server-named queues, and names that are not UTF-8.
json_t *definitions_export_backup(struct broker *b);
