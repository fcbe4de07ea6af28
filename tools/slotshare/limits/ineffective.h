/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Warn of limits that are in force, but cannot act as their author expects: the mail server
 * connects only to a relay, another setting is tighter, or a warm-up has ended. These warnings go
 * to standard error, and change no exit status. A `conf` of NULL is an unknown file.
 */
#include "conf/conf.h"
#include "tools/slotshare/adapters/routes.h"
#include "tools/slotshare/host/bridge_client.h"

void warn_of_ineffective_limits(const struct conf *conf);

/** @param names  as typed, because they can narrow a [limit] to one receiver */
void warn_of_ineffective_override(const struct bridge_client *client, const struct conf *conf,
                                  const struct conf_override *override,
                                  const struct slotshare_section *names);

/** Return whether an override may miss a relay: one of this host, or any of another member. */
bool override_may_miss_relay(const struct bridge_client *client, const struct conf *conf,
                             const struct conf_override *override);

/** Return whether a mail server of this host certainly sends all mail of a section through *relay,
 * to which the section does not apply. @param section  its header */
bool relay_defeats_section(const char *server, const struct conf *conf, const char *section,
                           struct relay *relay);

/** Return whether a limit certainly applies to no next hop of a survey (routes.h). */
bool limit_misses_all_mail(const struct conf *conf, const struct conf_limit *limit,
                           const json_t *survey);

/** Name the settings of the mail servers by which held mail delays other mail. */
void warn_of_delaying_settings(void);
