/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * slotshare explain: ask the library why each limit refuses, by the usage of the whole cluster.
 *
 * A segment knows only this host's share of a quota, and nothing of a counter that only other hosts
 * have used. The bridge knows the sum, about a second late.
 */
#include "tools/slotshare/explain/explain.h"

/** Fill in facts->quota and facts->refusal, and correct the usage and the decisive limit in
 * facts->why. Its `would_admit` stays, because that tells a script whether it gets a slot at once.
 */
void explain_find_refusals(slotshare *handle, struct findings *facts);

/** Return whether each limit admits the mail, or will as soon as this host asks for a share. */
bool explain_cluster_has_room(const struct findings *facts);

/** Return whether limit->cluster_in_use is all that the cluster has used. That of a quota is not,
 * if the bridge does not answer, or a member has not reported to it yet. */
bool explain_knows_usage(const struct findings *facts, const struct slotshare_limit *limit);

/** Write "5 of 20 used within 1h", or "5 of 20 in use". */
void explain_write_usage(FILE *line, const struct findings *facts,
                         const struct slotshare_limit *limit);
