/* SPDX-License-Identifier: MIT */
#pragma once
/** For the copies with mutants.diff: $OMIT names the one rule that is left out. */
#include "tests/kit/c/omit.h"

#define MUTANT(name) is_omitted(#name)
