/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Name the mail that an operator has stopped, so that none is forgotten or released by accident. A
 * *stop* is an operator's override of 0. Unlike a pause, it depends on the limits of the file.
 */
#include <stdio.h>

#include "conf/conf.h"
#include "shm/monitor/limit_command.h"
#include "shm/monitor/snapshot.h"
#include "tools/slotshare/host/bridge_client.h"

#define GAP_RELAY "relay"         /**< the cause of a gap: a relay hides the receiver */
#define GAP_NO_ANSWER "no-answer" /**< it is unknown whether one does */
#define GAP_MEMBER "member-relay" /**< one does on another host */
#define GAP_MEMBER_NO_ANSWER "member-no-answer" /**< one may on another host */

/** Return the first of the "gaps" of a pause or a host that has this cause; NULL: none has. */
const json_t *stops_find_gap(const json_t *owner, const char *cause);

/** Return the words before a pause that has its "gaps" (pause/relays.h), such as "PAUSED: ". */
const char *stops_verdict_on_pause(const json_t *pause);

/** Print each element of pauses_read() with its "gaps", and how to end one. @return false: none */
bool stops_print_pauses(const struct bridge_client *client, FILE *out, const json_t *pauses);

/** What holds mail at one moment. Free it with stops_free(). */
struct stops {
    json_t *pauses;            /**< from pauses_read() */
    struct conf_changes stops; /**< those that have an effect */
    bool is_drained;
};

/** Read them. Without a segment, there are none. */
void stops_read(const struct bridge_client *client, struct stops *out);
void stops_free(struct stops *stops);

/** Remove the stops that are still in force. */
void stops_drop_lasting(const struct bridge_client *client, struct stops *stops);

/** Print each stop on a line that begins with `before`. */
void stops_print(const struct stops *stops, const char *before);

/** Print one line "STOPPED" for the drain and the stops.
 * @param may_be_bypassed  a relay can take mail past the first stop
 * @return false: there are none */
bool stops_print_summary(FILE *out, const struct stops *stops, bool may_be_bypassed);

/** Return a new array with the name of each mail server of this host that runs without slotshare,
 * and that the gate does not hold. */
json_t *stops_list_servers_that_are_off(const struct snapshot *snapshot);

/** Print a line for each of those. @return false: there is none */
bool stops_print_servers_that_are_off(FILE *out, const char *before,
                                      const struct snapshot *snapshot);

/** Print the command of limit_command_write_pause() as an indented line. */
void stops_print_pause_command(FILE *out, const struct bridge_client *client, enum pause_kind kind,
                               const char *value);

/** The same with that of limit_command_write(). */
void stops_print_override_command(FILE *out, const struct bridge_client *client,
                                  const struct override_command *command);

/** `slotshare __stops`: list what holds this host's mail, for the commands that are scripts.
 * @return the exit status */
int stops_list(void);
