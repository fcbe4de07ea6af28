/* SPDX-License-Identifier: MIT */
/* Carry out the steps of a story of a quota: see quota_steps.h. */
#include "tests/limiter/sim/stories/quota_steps.h"

#include "bridge/core/internal.h"
#include "tests/limiter/sim/node.h"

static int find_coordinator(struct sim *sim) {
    for (int i = 0; i < sim->top; i++) {
        if (sim->node[i].bridge && core_is_coordinator(sim->node[i].core, sim_local(sim, i))) {
            return i;
        }
    }
    return A;
}

static uint32_t bound_at(const struct sim *sim, int node) {
    const struct core *core = sim->node[node].core;
    return core != NULL && core->quota.quarantine[0].bound != 0 ? core->quota.quarantine[0].bound
                                                                : CORE_WHOLE;
}

void quota_story(struct sim *sim, uint64_t what, uint64_t which) {
    const int node = which % 8 == COORDINATOR ? find_coordinator(sim) : (int)(which % 8);
    const int number = (int)(which / 8);

    switch (what) {
    case SEND:
        demand(sim, node, number);
        break;
    case OFF:
    case REBOOT:
        node_host_crash(sim, node, what == OFF ? 1000 : .5);
        break;
    case ON:
        sim_at(sim, 0, (struct sim_event){.type = EVENT_HOST_UP, .node = node});
        break;
    case RESTART:
    case PAUSE:
    case STOP:
        node_bridge_leave(sim, node, what == STOP ? 1000 : what == PAUSE ? 3 : .1);
        break;
    case REINSTALL:
        node_bury(sim, node);
        node_return(sim, node, number);
        break;
    case DAMAGE: /* the usage file of a host that is off */
        quotas_lose_usage(sim, node);
        break;
    case CRASH:
        node_bridge_crash(sim, node, .1);
        break;
    case DEAD:
        for (int i = A; i <= C; i++) {
            if (sim->node[i].bridge) {
                core_declare_dead(sim->node[i].core, sim_local(sim, i), sim->node[node].hash);
            }
        }
        break;
    case FILL: /* load that file if a core ends the quarantine of the last part */
        for (int i = A; i <= C; i++) {
            const struct core *core = sim->node[i].core;
            const uint32_t last = sim->config[sim->committed].membership.quarantined - 1;
            if (core != NULL &&
                core_quarantines_ready_to_end(core, sim_local(sim, i), sim_lingers(sim, 0), 0) >>
                        last !=
                    0) {
                quota_story(sim, LOAD, which);
            }
        }
        break;
    case CUT:
    case HEAL:
        isolate(sim, node, what == CUT, what == CUT);
        break;
    case LOAD:
        for (int i = A; i <= C; i++) {
            node_load_file(sim, i, number);
        }
        break;
    case LOAD_ONE:
        node_load_file(sim, node, number);
        break;
    case COMMITTED:
        expect_that(sim, sim->committed == number, "configuration %d is not committed", number);
        break;
    case BOUND: /* the quarantined part is at most one of so many parts of each quota */
        expect_that(sim, bound_at(sim, node) <= CORE_WHOLE / (uint32_t)number + 1,
                    "node %d has the bound %u", node, bound_at(sim, node));
        break;
    case AT_MOST:
        expect_that(sim, sim->total[0] <= number, "%lld sent, but only %d are allowed",
                    (long long)sim->total[0], number);
        break;
    default:
        expect_that(sim, sim->total[0] >= number, "only %lld of %d sent", (long long)sim->total[0],
                    number);
        break;
    }
}
