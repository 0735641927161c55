// SPDX-License-Identifier: Apache-2.0
// The checksum of a chunk's data, which stream clients check: the CRC-32 of RFC 1952, section 8.
// Thread: any.
#pragma once
#include "node/base/span.h"

uint32_t chunk_crc(struct span data);
