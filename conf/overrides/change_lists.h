/* SPDX-License-Identifier: MIT */
#pragma once
/** What a merge needs to build a list of overrides. conf.h declares the other functions on it. */
#include "conf/conf.h"

/** Return how many elements a list with so many overrides must have allocated. */
size_t conf_overrides_rounded_capacity(uint32_t overrides);

/** The order of the list, for qsort(). */
int conf_overrides_compare(const void *left, const void *right);

/** Remove the tombstone that would expire first. @return false: there is none */
bool conf_overrides_evict_tombstone(struct conf_changes *changes);
