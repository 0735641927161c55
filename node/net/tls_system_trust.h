// SPDX-License-Identifier: Apache-2.0
// The system's certificate authorities, for OpenSSL. Any thread that may wait for a disk.
#pragma once
#include "node/base/rc.h"
#include <openssl/x509.h>

// Adds them to `store`. SSL_CERT_FILE and SSL_CERT_DIR name others, as they do for any user of OpenSSL.
MUST_USE bool tls_system_trust_load(X509_STORE *store);
