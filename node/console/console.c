// SPDX-License-Identifier: Apache-2.0
// The assembler includes the files that build.mk has made. That also defines CONSOLE_DIR and CONSOLE_DIGEST.
#include "node/console/console.h"
#include <string.h>

// Lets the linters read this file without a build.
#ifndef CONSOLE_DIR
#define CONSOLE_DIR "build/console"
#define CONSOLE_DIGEST ""
#endif

// clang-format off
#define FILES(X) \
    X(console_html, "index.html", "text/html; charset=utf-8") \
    X(console_script, "console.js", "text/javascript; charset=utf-8") \
    X(console_style, "console.css", "text/css; charset=utf-8") \
    X(console_icon, "icon.svg", "image/svg+xml") \
    X(console_licenses, "licenses.txt", "text/plain; charset=utf-8")

// Each file is followed directly by its compressed form.
#define EMBED(symbol, name, type) \
    __asm__(".pushsection .rodata\n" \
            #symbol ": .incbin \"" CONSOLE_DIR "/" name "\"\n" \
            #symbol "_gzipped: .incbin \"" CONSOLE_DIR "/" name ".gz\"\n" \
            #symbol "_end:\n" \
            ".popsection"); \
    extern __attribute__((visibility("hidden"))) const uint8_t symbol[], symbol##_gzipped[], symbol##_end[];
FILES(EMBED)

#define ROW(symbol, name, type) {name, type, symbol, symbol##_gzipped, symbol##_end},
static const struct {
    const char *name, *content_type;
    const uint8_t *start, *gzipped, *end;
} files[] = {FILES(ROW)};
// clang-format on

static struct span between(const uint8_t *start, const uint8_t *end)
{
    return span_of(start, (uintptr_t)end - (uintptr_t)start);
}

bool console_file_find(const char *name, struct console_file *out)
{
    for (size_t i = 0; i < sizeof(files) / sizeof(files[0]); i++) {
        if (strcmp(files[i].name, name) == 0) {
            *out = (struct console_file){.content_type = files[i].content_type,
                                         .content = between(files[i].start, files[i].gzipped),
                                         .gzipped = between(files[i].gzipped, files[i].end),
                                         .etag = "W/\"" CONSOLE_DIGEST "\""};
            return true;
        }
    }
    return false;
}
