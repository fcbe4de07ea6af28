/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Make /page.json, which is /status.json and all that the status page would otherwise have to work
 * out: the verdict, the limits of each row, who holds them, and their commands. Only the page of
 * the same program reads it, so its fields can change.
 *
 * It takes two steps. Reading all counters is too slow for the main loop, and only the main loop
 * knows what the other members use.
 */
#include "bridge/web/web.h"
#include "shm/monitor/snapshot.h"

struct page;

/** Note a counter in a JSON array, as snapshot_choice.visit. */
void page_note_counter(const struct slotshare_counter_stat *stat, void *noted);

/**
 * On any thread: collect what this host knows. With two empty texts, the page is the overview.
 * @param noted    the array of page_note_counter(), from the reading of this snapshot
 * @param status   as /status.json; the page becomes the only owner of all its parts
 * @param counter  a row or counter to open
 * @param find     the text of a search (receiver_search.h)
 * @return NULL: out of memory
 */
struct page *page_begin(const struct snapshot *snapshot, const json_t *noted, json_t *status,
                        const char *counter, const char *find);

/** On the main loop: complete the page. @return a new reference to the answer */
json_t *page_finish(struct page *page, const struct segment_reader *segment,
                    const struct web_options *bridge);

/** NULL is ignored. */
void page_free(struct page *page);
