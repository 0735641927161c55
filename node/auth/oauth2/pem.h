// SPDX-License-Identifier: Apache-2.0
// Reads a key in PEM as a JSON Web Key. Any thread.
#pragma once
#include "node/base/buf.h"
#include <jansson.h>

// Gives the public part of the first key or certificate in `text`. A certificate only carries the key, so
// its dates and its issuer are not checked. Returns NULL and appends the reason to `why` if there is none.
json_t *pem_to_jwk(struct span text, struct buf *why);
