// SPDX-License-Identifier: Apache-2.0
// Which key of rabbitmq.conf a setting of an Erlang application stands for.
//
// A setting's path is its application and the names of the nested pairs that lead to it, with dots between
// them, such as "rabbit.ssl_options.verify". Without a rule, each name adds itself to the key of the path
// above.
#pragma once

enum erlang_form {
    FORM_PLAIN,          // One value, a list of values, or further pairs.
    FORM_NONE_IS_UNSET,  // Likewise, but `none` and `undefined` say nothing.
    FORM_TIMEOUT,        // A number, or `undefined` for no limit.
    FORM_SERVER_NAME,    // A name, or `disable`.
    FORM_SIZE,           // A pair that names the kind of limit, or a bare value of the kind `detail`.
    FORM_LISTENERS,      // [Port | {Address, Port} | {Address, Port, Family}]
    FORM_NAMES,          // [Name], in place of a default list that has only `detail`.
    FORM_WORDS,          // [Word]
    FORM_SOURCE,         // Any term, which is passed on as it was written.
    FORM_CHAIN,          // A list of FORM_STEP.
    FORM_STEP,           // Module | {Module, Module}
    FORM_ACCOUNT,        // Word | {Name, Password}
    FORM_PERMISSIONS,    // [Configure, Write, Read]
    FORM_NODES,          // {[Node], Type} | [Node]
    FORM_ALIASES,        // #{Role => [Scope]}
    FORM_SIGNING_KEYS,   // #{Id => {Format, Key}}
    FORM_FORMATTER,      // {Module, Options}
    FORM_PREFETCH,       // {Global, Count}
    FORM_CIPHERS,        // [Name | Tuple | Map], or one text with colons between the names.
    FORM_SHOVELS,        // [{Name, Definition}]
    FORM_AGREED,         // Warren behaves as with the value `detail`, and can apply no other.
    FORM_UNUSED,         // It has no effect, because `detail`.
};

struct erlang_rule {
    const char *path;  // A pattern, as in key.h.
    // What it adds to the key above, which may be nothing. With '/' in front it is the whole key. NULL stands
    // for its own name.
    const char *key;
    enum erlang_form form;
    const char *detail;
    const char
        *if_empty;  // What [] means, as "REST OF THE KEY=VALUE". "" means nothing. NULL: no key says it.
    const char
        *scope;  // The keys that it replaces, with '|' between them, if they are not those under its key.
};

// Never NULL: a path without a rule is FORM_PLAIN.
const struct erlang_rule *erlang_rule_find(const char *path);
// What the keys of the application start with, without the dot. NULL if it has no keys in common.
const char *erlang_application_prefix(const char *application);

// Whether the setting bears on access, durability or membership.
bool erlang_path_is_critical(const char *path);
// The start of the keys with which Warren is told the same as by that critical setting, or NULL.
const char *erlang_path_substitute(const char *path);
// Whether a setting whose scope is `scope` replaces the key.
bool erlang_scope_has(const char *scope, const char *key);
