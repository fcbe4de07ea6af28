/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Which pace (shm/table/paces.h) applies to a connection.
 *
 * A pace belongs to the counter that best stands for the receiver, as this source address sees it.
 * That counter's back_off and enforce decide whether it applies. A counter of a recipient domain
 * would give a relay one pace for each domain. So such a pace is named after the host that has
 * refused, and applies to all mail for that host, and to the other hosts of that domain.
 *
 * Of that mail, it holds the refused *streams*: mail with the same binding, source address, sender
 * and recipient domain. The senders of VERP are one sender, and a relay's domains are one domain.
 *
 * A receiver can also limit the rate of a sender's domain (conf/backoff/domain_rate.h). That domain
 * gets a pace of its own, in whose streams all senders at the domain or below it are one sender.
 * While such a stream lasts, it takes the place of their own.
 */
#include <slotshare/stat.h>

#include "shm/table/paces.h"

/** The facts that decide which stream a reply is about. */
struct pacing_reply {
    const char *text;  /**< not cut, unlike that of a report */
    bool is_relay;     /**< it is about all domains of this host, unless it names a recipient */
    bool is_of_sender; /**< it is about the domain that it names, and slows no other sender */
};

/** Slow the stream of a connection after a refusal, unless the configuration says otherwise.
 * @param is_block  the reply is no complaint about a rate
 * @return as paces_note_refusal() */
unsigned pacing_note_refusal(const struct segment *segment,
                             const struct slotshare_connection *connection,
                             const struct report *report, struct pacing_reply reply, bool is_block);

/** Return false if no pace holds this mail, until streams_generation() changes. */
bool pacing_knows_stream(const struct segment *segment,
                         const struct slotshare_connection *connection);

/** Find the enforced pace that holds the mail of a connection.
 * @param match  gets the limit that it belongs to */
struct pace_hold pacing_find(const struct segment *segment,
                             const struct slotshare_connection *connection,
                             struct ruleset_match *match);

/** Find a pace by the name that it has in an explanation. @return NULL: there is none */
struct pace_row *pacing_find_by_name(const struct segment *segment, const char *name);

/** Find the limit that a pace belongs to. @return false: the configuration allows it no longer */
bool pacing_find_limit(const struct segment *segment, const struct pace_entry *entry,
                       struct ruleset_match *match);

/** Return whether a pace of this counter delays streams of this host. */
bool pacing_slows_counter(const struct segment *segment, const char *counter);

/** Fill in what monitors see of a pace that delays mail. */
void pacing_get_stat(const struct pace_entry *entry, struct slotshare_pace_stat *out);

/** End the paces that have all parts of this counter's name; NULL: all.
 * @return how many of them have delayed mail */
uint32_t pacing_end(const struct segment *segment, const char *counter);
