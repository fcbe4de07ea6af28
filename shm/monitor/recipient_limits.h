/* SPDX-License-Identifier: MIT */
#pragma once
/** Let a mail server's adapter notice that the limits for recipients have changed. */
#include <stdbool.h>
#include <stdint.h>

#include <slotshare/stat.h>

/** Hash what decides the size of a message's parts; 0: there is no limit for recipients.
 * @return false: the configuration in force cannot be read */
bool recipient_limits_hash(slotshare *handle, uint64_t *hash);
