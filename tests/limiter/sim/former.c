/* SPDX-License-Identifier: MIT */
/* The driver's part of rule 22. A configuration that others have promised cannot be replaced. If it
 * was replaced before their promise arrived, it is proposed again. A bridge requests it from those
 * that have promised it. Here, a node remembers it, except now and then. */
#include "tests/limiter/sim/node.h"

enum { AGAIN_MS = 5000 };

bool former_binds(struct sim *sim, int node) {
    return !sim->no_former &&
           core_peer_promised_our_proposal(sim->node[node].core, sim_local(sim, node));
}

void former_store(struct sim *sim, int node) {
    struct sim_node *n = &sim->node[node];

    if (n->loaded != n->config && (sim->settling || sim_draw(&n->random, 8) != 0 || sim->exact)) {
        n->proposed |= 1u << n->loaded; /* otherwise, nobody can send it */
    }
}

/* Find a configuration that was proposed here since the last commit. @return -1: none */
static int proposed_here(const struct sim *sim, const struct sim_node *n, uint64_t digest) {
    for (int i = 0; i < sim->configs; i++) {
        if ((n->proposed >> i & 1) != 0 && sim->config[i].membership.digest == digest) {
            return i;
        }
    }
    return -1;
}

bool former_known(const struct sim *sim, const struct sim_node *n, int file) {
    uint64_t digest = sim->config[file].membership.digest;

    return n->loaded == file || proposed_here(sim, n, digest) >= 0;
}

void former_heard(struct sim *sim, int node, const struct core_heartbeat *heartbeat) {
    struct sim_node *n = &sim->node[node];
    uint64_t now = sim_local(sim, node);
    bool other = heartbeat->ready_digest != 0 &&
                 heartbeat->ready_digest != sim->config[n->loaded].membership.digest;
    bool waits = n->file != n->loaded;

    if (sim->no_former || !n->bridge || n->busy || !(other || waits) || now < n->back_next) {
        return;
    }
    uint64_t digest = core_other_promised_digest(n->core, now);
    int file = digest != 0 ? proposed_here(sim, n, digest) : -1;
    if (file >= 0) {
        n->back_next = now + AGAIN_MS;
        sim->count[COUNT_BACK]++;
        sim_log(sim, "node %d: others have promised configuration %d", node, file);
        files_load(sim, node, file);
    } else if (digest == 0 && waits && core_pending_is_replaceable(n->core, now)) {
        sim->count[COUNT_ALONE]++;
        files_load(sim, node, n->file);
    }
}
