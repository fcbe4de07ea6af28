/* SPDX-License-Identifier: MIT */
#pragma once
/** Exchange configuration files with the members, in order to say how two of them differ. */
#include "bridge/daemon/internal.h"

/** Perform CORE_WARN_FILE: request the member's file to log how it differs. */
void daemon_on_config_mismatch(struct daemon *daemon, uint64_t member_hash, uint64_t epoch,
                               uint64_t digest);
/** Return how the configuration of a member with this digest differs from this node's. The first
 * call for a pair of digests requests the member's file, and the result is "" until that has
 * arrived. */
const char *daemon_request_config_difference(const struct daemon *daemon, struct member *member,
                                             uint64_t digest);
/** Handle a request for files, or a member's file. */
void daemon_receive_config_file(struct daemon *daemon, struct member *member,
                                const struct wire_file *file);
/** Parse a member's file, which may be hostile. @return false: it is not the one of its digest, or
 * too large */
bool daemon_parse_member_config(const struct daemon *daemon, const struct member *member,
                                const struct wire_file *file, struct config_version *out);
/** Return whether a configuration is small enough to be sent to the members. */
bool daemon_config_fits_in_message(const struct config_version *config_version);
/** Send this node's latest configuration to all members. load: the number of the `reload --all`
 * that pushes it; 0: it only answers a request */
void daemon_send_config_file(struct daemon *daemon, uint64_t load);
/** Request files, send this node's, and log differences, as far as due. */
void daemon_config_exchange_tick(struct daemon *daemon);
