/* SPDX-License-Identifier: MIT */
/* Run every random scenario in volume, before a release. Some faults show in one run of 100,000,
 * and a seed that has passed before seldom finds one. So each version has seeds of its own. */
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "slotshare/slotshare.h"
#include "tests/limiter/sim/sim.h"

enum { SEEDS_PER_VERSION = 10000000, ORDINARY_WEIGHT = 10 };

uint64_t volume_first_seed(void) {
    return (uint64_t)SLOTSHARE_VERSION_NUMBER * SEEDS_PER_VERSION;
}

/* The scenarios with quotas get half of the runs, because they use the most rules. A run of `crowd`
 * takes as long as ten others. */
static uint64_t weight_of(const struct sim_scenario *scenario) {
    static const struct {
        const char *name;
        uint64_t weight;
    } weights[] = {{"stored", 25}, {"patch-day", 60}, {"stated", 40}, {"crowd", 1}};

    for (size_t i = 0; i < ARRAY_SIZE(weights); i++) {
        if (strcmp(weights[i].name, scenario->name) == 0) {
            return weights[i].weight;
        }
    }
    return ORDINARY_WEIGHT;
}

int volume_run(const struct sim_campaign *campaign) {
    uint64_t all_weights = 0;
    for (const struct sim_scenario *s = sim_scenarios; s->name != NULL; s++) {
        all_weights += weight_of(s);
    }

    uint64_t runs = 0;
    int failed = 0;
    for (const struct sim_scenario *s = sim_scenarios; s->name != NULL; s++) {
        struct sim_campaign part = *campaign;
        part.scenario = s;
        part.seeds = (campaign->seeds * weight_of(s) + all_weights - 1) / all_weights;

        printf("---- %s\n", s->name);
        failed += campaign_run(&part) != EXIT_SUCCESS;
        runs += part.seeds;
    }

    if (failed != 0) {
        printf("FAILED: %d scenarios\n", failed);
        return EXIT_FAILURE;
    }
    printf("%llu runs from seed %llu: none over, stuck or doubtful\n", (unsigned long long)runs,
           (unsigned long long)campaign->first);
    return EXIT_SUCCESS;
}
