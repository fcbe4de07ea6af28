/* SPDX-License-Identifier: MIT */
#pragma once
/** For the copy with mutants.diff: $OMIT names the one mistake that it makes. */
#include <stdint.h>

#include "tests/kit/c/omit.h"

#define MUTANT(name) is_omitted(#name)

/** When the events that are being refunded were counted. A real receipt has no time. */
extern int64_t mutant_receipt_time;
