// SPDX-License-Identifier: Apache-2.0
#include "node/net/tls_system_trust.h"
#include "node/base/ca_file.h"
#include <stdlib.h>

bool tls_system_trust_load(X509_STORE *store)
{
    if (X509_STORE_set_default_paths(store) != 1) {
        return false;
    }
    if (getenv(X509_get_default_cert_file_env())) {
        return true;
    }
    const char *file = ca_file_instead_of(X509_get_default_cert_file());
    return !file || X509_STORE_load_file(store, file) == 1;
}
