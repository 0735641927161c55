// SPDX-License-Identifier: Apache-2.0
// The list of queue types. A new type is one line behind the last type
// (docs/internals/adding-a-queue-type.md).
//
// Each line names a folder, which defines NAME_traits. SHARED types run on the shared state machine, and a
// DRIVEN type also defines NAME_queue_driver. Only queue_type.c and queue_node.c include this file.
#pragma once

#ifndef SAMPLE_QUEUE_TYPES  // The test server continues the list (tests/samples).
#define SAMPLE_QUEUE_TYPES(SHARED, DRIVEN)
#endif

// clang-format off
#define QUEUE_TYPE_LIST(SHARED, DRIVEN) \
    SHARED(quorum) \
    SHARED(classic) \
    DRIVEN(stream) \
    SAMPLE_QUEUE_TYPES(SHARED, DRIVEN)
// clang-format on
