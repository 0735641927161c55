// SPDX-License-Identifier: Apache-2.0
// An auto-delete exchange goes with its last binding. While a restore replaces all its destinations, it is
// therefore bound to itself. That binding, called a hold, has this argument, and every type accepts it.
#pragma once

#define EXCHANGE_HOLD_ARGUMENT "x-warren-restore"
