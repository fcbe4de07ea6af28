/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The search of the status page for receivers and sections. It finds what a typed name means
 * (conf/check/typed_name.h), and each name that contains it. Only receiver_search_begin() reads
 * the segment, so another thread can go on with the search.
 */
#include <jansson.h>
#include <stdbool.h>

#include <slotshare/slotshare.h>

struct receiver_search;

/** @return NULL: out of memory */
struct receiver_search *receiver_search_begin(slotshare *handle, const char *text);

/** Return the counter, the domain or the MX host that was typed; "": none. */
const char *receiver_search_name(const struct receiver_search *search);

/** Return a new array with the row of each section, used or not. The typed one comes first. */
json_t *receiver_search_sections_json(const struct receiver_search *search);

/** Return whether the search finds a counter or a row. */
bool receiver_search_finds(struct receiver_search *search, const char *counter);

/** Return whether a section, or a counter so far, shows that the name is that of a receiver. */
bool receiver_search_knows_name(const struct receiver_search *search);

/** NULL is ignored. */
void receiver_search_free(struct receiver_search *search);
