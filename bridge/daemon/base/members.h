/* SPDX-License-Identifier: MIT */
#pragma once
/** The table of members: look one up, keep a connection to each, and send to all of them. */
#include "bridge/daemon/internal.h"

/** Connect to new members and changed addresses, disconnect removed members. @return 0; -1: error
 * names a member that could not be added, and the reason. */
int daemon_sync_member_connections(struct daemon *daemon, char *error, size_t error_size);
/** @return NULL: no such member. */
struct member *daemon_member(const struct daemon *daemon, uint64_t hash);
/** @return name_hash() of the coordinator's name, which may be this node; 0: none is known. */
uint64_t daemon_coordinator(const struct daemon *daemon);
/** @return the member's name for the log; "?" if the hash is unknown. */
const char *daemon_member_name(const struct daemon *daemon, uint64_t hash);
/** Get the state of a member by its name. @return as core_member_state() */
bool daemon_member_state(const struct daemon *daemon, const char *name,
                         struct core_member_state *out);
/** Get the digest of a member's latest configuration.
 * @return false: `member` is NULL, or not in contact */
bool daemon_member_config_digest(const struct daemon *daemon, const struct member *member,
                                 uint64_t *out);
/** Pass an operator's declaration to the core. @return as core_declare_dead() */
bool daemon_declare_dead(struct daemon *daemon, uint64_t hash);
/** Repeat a recent declaration that a member is dead, once its removal is proposed. The declaration
 * may have let an earlier change commit, and every commit ends all declarations. */
void daemon_repeat_dead_declarations(struct daemon *daemon);
/** Send a message to all members. Failures are logged; the protocol tolerates lost messages. */
void daemon_broadcast_to_members(struct daemon *daemon, const struct wire_message *message);
