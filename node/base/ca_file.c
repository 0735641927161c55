// SPDX-License-Identifier: Apache-2.0
#include "node/base/ca_file.h"
#include <stddef.h>
#include <sys/stat.h>

const char *ca_file_instead_of(const char *built_in)
{
    static const char *const files[] = {
        "/etc/ssl/certs/ca-certificates.crt",                 // Debian, Ubuntu and Arch
        "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  // RHEL and Fedora
        "/etc/pki/tls/certs/ca-bundle.crt",
        "/etc/ssl/ca-bundle.pem",  // SUSE
        "/etc/ssl/cert.pem",
    };
    struct stat found;
    if (!built_in || stat(built_in, &found) == 0) {
        return NULL;
    }
    for (size_t i = 0; i < sizeof(files) / sizeof(files[0]); i++) {
        if (stat(files[i], &found) == 0) {
            return files[i];
        }
    }
    return NULL;
}
