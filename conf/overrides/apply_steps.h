/* SPDX-License-Identifier: MIT */
#pragma once
/** The steps of conf_changes_apply() other than the overrides. Each reads conf->changes. */
#include "conf/conf.h"

/** Set a limit to what the file allows at the time of conf->changes. */
void changes_apply_hours_and_warm_up(const struct conf *conf, struct conf_limit *limit);

/** As conf_why_override_is_ineffective(), for a raise. */
const char *changes_why_raise_is_ineffective(const struct conf *conf,
                                             const struct conf_override *raise);

/** Fill conf->raise. The limits have their final numbers, and are sorted.
 * @return 0; -1: out of memory */
int changes_apply_raises(struct conf *conf);

/** Drain nodes, unless no node would be left to hold slots. */
void changes_apply_drains(struct conf *conf);

/** Mark members that are absent, unless no other one holds slots. */
void changes_mark_absent_members(struct conf *conf);

/** Fill conf->quarantined with the nodes whose parts change hands, or are quarantined already. */
void changes_find_quarantined_nodes(struct conf *conf);
