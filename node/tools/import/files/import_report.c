// SPDX-License-Identifier: Apache-2.0
// The lines that say what is wrong with a directory (import_dir.h).
#include "node/base/escape.h"
#include "node/tools/import/files/import_dir.h"
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

enum { TEXT_BYTES = 4096, PLACE_BYTES = 64 };

__attribute__((format(printf, 5, 0))) static void add_line(struct import_dir *dir, bool is_error,
                                                           const char *path, const char *place,
                                                           const char *format, va_list arguments)
{
    struct buf *lines = is_error ? &dir->errors : &dir->notes;
    uint64_t *count = is_error ? &dir->errors_count : &dir->notes_count;
    if (++*count > IMPORT_REPORTS_MAX) {
        return;
    }
    char text[TEXT_BYTES];
    vsnprintf(text, sizeof(text), format, arguments);
    const struct span name = span_str(dir->name);
    escape_text(lines, name);
    if (path[0] && name.len > 0 && name.ptr[name.len - 1] != '/') {
        buf_u8(lines, '/');
    }
    escape_text(lines, span_str(path));
    buf_printf(lines, "%s: ", place);
    escape_text(lines, span_str(text));
    buf_u8(lines, '\n');
}

enum rc import_damage(struct import_dir *dir, const char *path, uint64_t offset, const char *format, ...)
{
    char place[PLACE_BYTES];
    snprintf(place, sizeof(place), " is damaged at offset %" PRIu64, offset);
    va_list arguments;
    va_start(arguments, format);
    add_line(dir, true, path, place, format, arguments);
    va_end(arguments);
    return RC_CORRUPT;
}

enum rc import_error(struct import_dir *dir, const char *path, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    add_line(dir, true, path, "", format, arguments);
    va_end(arguments);
    return RC_UNSUPPORTED;
}

void import_note(struct import_dir *dir, const char *path, uint64_t offset, const char *format, ...)
{
    char place[PLACE_BYTES];
    snprintf(place, sizeof(place), " at offset %" PRIu64, offset);
    va_list arguments;
    va_start(arguments, format);
    add_line(dir, false, path, place, format, arguments);
    va_end(arguments);
}
