/* SPDX-License-Identifier: MIT */
/* Honest members and one that lies. These are the limits that the others must keep, by the kind of
 * lies:
 *
 * - only reports: all honest hosts together keep the limit, with any faults of the network
 * - also votes, candidacies, and claims that others are dead: the same, if the network delivers the
 *   messages between the others
 * - the same with faults, or also allocation messages: each host alone keeps the limit
 *
 * When a second file with other limits was loaded somewhere, the higher limit of both applies. */
#include "tests/fuzz/cluster.h"

enum { STEPS_MAX = 160 };

static void check(const struct cluster *cluster) {
    const bool votes = (cluster->lies & LIES_VOTES) != 0,
               allocations = (cluster->lies & LIES_ALLOCATIONS) != 0;
    const bool together = !allocations && (!votes || cluster->whole);
    for (int key = 0; key < KEYS; key++) {
        const int32_t first = cluster->limit[0][key], second = cluster->limit[1][key];
        int32_t limit = cluster->second && second > first ? second : first;
        for (int i = 1; i < cluster->nodes; i++) {
            must(cluster->host[i].in_use[key] <= limit, "a host holds more than the limit");
        }
        must(!together || cluster_held(cluster, key) <= limit,
             "honest hosts hold more than the limit");
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static struct cluster cluster;
    struct input input = {data, size};
    uint8_t choice = input_byte(&input);
    static const unsigned lies[] = {LIES_REPORTS, LIES_REPORTS | LIES_VOTES,
                                    LIES_REPORTS | LIES_VOTES | LIES_ALLOCATIONS,
                                    LIES_REPORTS | LIES_VOTES};

    cluster_begin(&cluster, &input, 3 + choice / 4 % 3, lies[choice % 4], choice % 4 == 1);
    while (input.left > 0 && cluster.steps < STEPS_MAX) {
        cluster_step(&cluster, &input);
        check(&cluster);
    }
    cluster_end(&cluster);
    return 0;
}
