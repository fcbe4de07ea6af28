/* SPDX-License-Identifier: MIT */
#pragma once
/** Measure how similar two words are, to suggest the one that was meant. */
#include <stddef.h>

/** Return how many letters must be added, removed, replaced or swapped with a neighbour to make one
 * word the other, whatever their case (the optimal string alignment distance).
 * @return SIZE_MAX: a word has more than 63 bytes */
size_t typo_edit_distance(const char *one, const char *other);
