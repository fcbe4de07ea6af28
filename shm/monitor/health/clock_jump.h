/* SPDX-License-Identifier: MIT */
#pragma once
/** Report that `hours` and `warm_up` follow another time than this host's clock, as they do after a
 * jump (conf/time/wall_clock.h). Thread-safe. */
#include "conf/conf.h"
#include "shm/monitor/health/list.h"

/** Add nothing unless a limit depends on the time. Warn only while the clock would change one.
 * @param ahead_s  how far the clock is ahead of the time that the limits follow
 * @param remedy   only its advice and command are used */
void problem_add_clock_jump(struct problem_list *out, const struct conf *conf, int64_t ahead_s,
                            const struct problem_facts *remedy);

/** Check a single host. This parses its file, so shmstat leaves it to the bridge. */
void host_check_clock(slotshare *handle, struct problem_list *out);
