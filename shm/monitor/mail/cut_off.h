/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * This host is *cut off* if no receiver has replied for a while, and several have newly failed
 * since. Dead domains are retried all night, and time out last in each campaign. So a failure is
 * news only if its domain worked before, if its message came after the last reply, or at the relay.
 * Not thread-safe.
 */
#include "shm/monitor/mail/delivery_result.h"

/** Record the end of one delivery attempt. result->reply must not be NULL. */
void cut_off_note(const char *domain_name, const struct delivery_result *result, int64_t now_s);

/** Forget the failures at the relay, because the operator has replaced or removed it. */
void cut_off_forget_relay(void);

/** Return for how long this host has been cut off; 0: it is not. */
int64_t cut_off_seconds(int64_t now_s);
