/* SPDX-License-Identifier: MIT */
#pragma once
/** For the copies that mutants.py makes: $OMIT names the one call that is left out. */
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

static inline bool is_omitted(const char *call) {
    const char *omitted = getenv("OMIT");
    return omitted != NULL && strcmp(omitted, call) == 0;
}
