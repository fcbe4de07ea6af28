/* SPDX-License-Identifier: MIT */
/* Does what no slotshare program does: changes the count of a counter, and no record.
 * Usage: miscount DIRECTORY COUNTER_INDEX DIFFERENCE
 *        miscount DIRECTORY    let each slot record name a counter that does not exist */
#include <stdio.h>
#include <stdlib.h>

#include "shm/segment/segment.h"

static void change_count(const struct segment *segment, uint32_t index, long difference) {
    struct counter *counter = counter_at(segment, index);
    const uint64_t word = atomic_load(&counter->word);
    const long count = (long)counter_word_count(word) + difference;
    atomic_store(&counter->word, pack_counter_word((uint32_t)count, counter_word_owner(word),
                                                   counter_word_seq(word)));
}

static void damage_slots(const struct segment *segment) {
    for (uint32_t i = 0; i < slot_count(segment); i++) {
        atomic_store(&segment->slots[i].counter, UINT32_MAX);
    }
}

int main(int argc, char **argv) {
    struct segment segment = {0};
    char text[1024] = "";
    const struct error_text error = {text, sizeof text};

    if ((argc != 2 && argc != 4) ||
        segment_paths(&segment, NULL, argv[1], &error) != SLOTSHARE_OK ||
        segment_map(&segment, false, &error) != SLOTSHARE_OK) {
        fprintf(stderr, "miscount: %s\n", text);
        return EXIT_FAILURE;
    }
    if (argc == 4) {
        change_count(&segment, (uint32_t)strtoul(argv[2], NULL, 10), strtol(argv[3], NULL, 10));
    } else {
        damage_slots(&segment);
    }
    segment_unmap(&segment);
    return EXIT_SUCCESS;
}
