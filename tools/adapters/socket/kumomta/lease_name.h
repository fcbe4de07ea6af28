/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Parse the binding, domain and site out of the name of a KumoMTA lease, and the SMTP replies out
 * of its log records. A function that takes a writable text modifies it.
 */
#include <slotshare/slotshare.h>
#include <stdbool.h>
#include <stddef.h>

enum { NAME_LENGTH_MAX = 3500 }; /**< of a name of KumoMTA */

/** What the name of a lease says. Absent texts are NULL. */
struct lease_name {
    struct slotshare_connection to; /**< its host as site_acquire() takes it */
    const char *site;               /**< KumoMTA's name for these hosts */
    const char *skip; /**< closed hosts that KumoMTA does not connect to, separated by commas */
    int64_t idle_s;   /**< a delay of this length flushes the ready queue; 0: not known */
    int64_t capacity; /**< the size of the ready queue */
    char text[NAME_LENGTH_MAX + 1]; /**< a copy of the name, into which the other texts point */
};

enum name_kind {
    NAME_INVALID,
    NAME_OWN, /**< a limit of KumoMTA, or a queue that opens no SMTP connections */
    NAME_SLOT,
    NAME_MAIL /**< "slotshare-mail domain=D host=SITE": a message is about to enter a ready queue */
};

/** Read "slotshare binding=B domain=D host=SITE mx=HOST,HOST idle=SECONDS ready=N skip=HOST,HOST".
 * Each part is optional. */
enum name_kind kumomta_parse_lease_name(struct lease_name *out, const char *name);

/** Return the binding of a source. */
const char *kumomta_binding_of_source(char *text);

/** Return a domain without its port. */
const char *kumomta_domain_without_port(char *text);

/**
 * Read the names of a log record.
 * @param site   "SOURCE->SITE@PROTOCOL"
 * @param queue  "CAMPAIGN:TENANT@DOMAIN!ROUTING_DOMAIN", or a part of it with the domain
 * @return false: it is not about an SMTP connection
 */
bool kumomta_parse_log_record(struct slotshare_connection *out, char *site, char *queue);

/**
 * Get the next reply of a receiver from the response of a log record. That is either the reply, or
 * a text of KumoMTA that quotes one for each host that it has tried.
 * @param rest  the response; advanced to what is left of it
 * @return false: there is no further one
 */
bool kumomta_next_smtp_reply_in_log(const char **rest, char *out, size_t size);
