// SPDX-License-Identifier: Apache-2.0
// Read-only access to the files below one directory, and the report of what is wrong with them.
//
// Paths are relative to that directory, which is "" itself. No path leads out of it: ".." and symbolic links
// are refused in every component, and so is anything but a regular file or a folder.
//
// RC_NO_FILE is not reported, since many files are optional. Every other failure has been reported when it is
// returned. Thread: one at a time.
#pragma once
#include "node/tools/import/term/term.h"

enum {
    IMPORT_PATH_BYTES = 1024,  // With the NUL. A longer path is refused.
    IMPORT_REPORTS_MAX = 100,  // Further lines are only counted.
};

struct import_dir {
    int fd;
    char *name;         // As the user gave it.
    struct buf errors;  // Lines that name a file and say why the import cannot succeed.
    struct buf notes;   // Lines on what RabbitMQ drops too, such as a torn tail.
    uint64_t errors_count, notes_count;
    bool borrows_fd;
};

// `name` itself may be a symbolic link. Every failure is reported. Call import_dir_close in either case.
MUST_USE enum rc import_dir_open(struct import_dir *dir, const char *name);
void import_dir_close(struct import_dir *dir);
// The same directory with reports of its own, for a look whose failures do not count. Close it before `dir`.
struct import_dir import_dir_quiet(const struct import_dir *dir);

// ---- reports ----
// Control characters in the path and the text are escaped.

// Adds "DIR/PATH is damaged at offset N: TEXT" to the errors, and returns RC_CORRUPT.
enum rc import_damage(struct import_dir *dir, const char *path, uint64_t offset, const char *format, ...)
    __attribute__((format(printf, 4, 5)));
// Adds "DIR/PATH: TEXT" to the errors, and returns RC_UNSUPPORTED.
enum rc import_error(struct import_dir *dir, const char *path, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
// Adds "DIR/PATH at offset N: TEXT" to the notes.
void import_note(struct import_dir *dir, const char *path, uint64_t offset, const char *format, ...)
    __attribute__((format(printf, 4, 5)));

// ---- paths and folders ----

struct import_path {
    char text[IMPORT_PATH_BYTES];
};
// "FOLDER/NAME", or NAME if the folder is "". If that is too long, opening the result fails.
struct import_path import_path(const char *folder, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
// Whether a name from the data can be one component of a path.
bool import_is_file_name(struct span name);

enum import_kind { IMPORT_ABSENT, IMPORT_FILE, IMPORT_FOLDER, IMPORT_OTHER };
// Reports nothing. What is refused or cannot be examined is IMPORT_OTHER, and opening it reports why.
enum import_kind import_dir_kind(struct import_dir *dir, const char *path);

struct import_names {
    char **items;
    size_t count;
};
// The names in a folder that end in `suffix`, which may be "". Shorter names come first and the rest are in
// byte order, so numbered files are in the order of their numbers. `out` is empty after a failure.
MUST_USE enum rc import_dir_list(struct import_dir *dir, const char *folder, const char *suffix,
                                 struct import_names *out);
void import_names_deinit(struct import_names *names);

// ---- files ----

struct import_file {
    struct import_dir *dir;
    char *path;  // NULL while it is closed.
    int fd;
    uint64_t size;
};

MUST_USE enum rc import_file_open(struct import_dir *dir, const char *path, struct import_file *file);
// Also takes a file that is all zeros, is closed or failed to open.
void import_file_close(struct import_file *file);
// Replaces the content of `out` with exactly `len` bytes. A range beyond the end is reported as damage.
MUST_USE enum rc import_file_read(struct import_file *file, uint64_t offset, size_t len, struct buf *out);

// Replaces the content of `out` with a whole file. One above `bytes_max` is an error.
MUST_USE enum rc import_dir_read(struct import_dir *dir, const char *path, size_t bytes_max, struct buf *out);
// Reads a file with one term in Erlang's syntax.
MUST_USE enum rc import_dir_read_term(struct import_dir *dir, const char *path, struct term_arena *arena,
                                      const struct term **out);
