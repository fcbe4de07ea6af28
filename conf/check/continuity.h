/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Detect an edit that is valid, but would forget something. Counters and overrides are known by the
 * names of their sections. So a quota in a renamed section would count from 0, and an override of
 * the old name would end. A receiver that moves to another quota would count from 0, too. Such a
 * file is refused, at a reload and at a boot alike.
 *
 * An operator who wants just that says so in a step of its own: by clearing the override, or by one
 * file that adds the new quota and another that removes the old one.
 */
#include "conf/conf.h"
#include "conf/ruleset/ruleset.h"

/** Room for the reason of conf_edit_would_forget(). */
enum { CONF_FORGETS_TEXT = 2 * CONF_SECTION_TEXT + 512 };

/**
 * Return whether replacing `current` by `next` would let a quota begin again, or end an override.
 * @param overrides  of sections and of single counters. Back-offs, pauses and those that have ended
 *                   are skipped
 * @param why        gets what would be forgotten, and how to go on
 */
bool conf_edit_would_forget(const struct conf *current, const struct conf *next,
                            const struct conf_changes *overrides, char why[CONF_FORGETS_TEXT]);

/** Return whether an override of a section or of one counter limits anything.
 * @param rules  compiled from `conf` */
bool conf_override_has_effect(const struct conf_override *override, const struct conf *conf,
                              const struct ruleset *rules);
