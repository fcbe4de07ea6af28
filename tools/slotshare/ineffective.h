/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Warn of limits that are in force, but cannot act as their author expects: the mail server
 * connects only to a relay, another setting is tighter, or a warm-up has ended. These warnings go
 * to standard error, and change no exit status. A `conf` of NULL is an unknown file.
 */
#include "conf/conf.h"
#include "tools/slotshare/routes.h"

void warn_of_ineffective_limits(const struct conf *conf);

/** @param names  as typed, because they can narrow a [limit] to one receiver */
void warn_of_ineffective_override(const struct conf *conf, const struct conf_override *override,
                                  const struct slotshare_section *names);

/** Return whether a mail server of this host certainly sends all mail of a section through *relay,
 * to which the section does not apply. @param section  its header */
bool relay_defeats_section(const char *server, const struct conf *conf, const char *section,
                           struct relay *relay);

/** `slotshare __behind_relay FILE`, for `slotshare postfix check`: print a line for each of the
 * operator's own limits that the mail server's relay certainly defeats.
 * @return the exit status; EX_TEMPFAIL: the server has not answered in time */
int list_limits_behind_relay(const char *path);

/** Name the settings of the mail servers by which held mail delays other mail. */
void warn_of_delaying_settings(void);
