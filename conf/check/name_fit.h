/* SPDX-License-Identifier: MIT */
#pragma once
/** Match a name that typed_name.h has read against sections, senders and counters. */
#include "conf/check/typed_name.h"

/** @param part  the name of a [limit] or of a binding; can be NULL */
bool typed_name_means_section(const struct typed_name *typed, const char *part);

/** @param sender  as the name of a counter has it */
bool typed_name_means_sender(const struct typed_name *typed, const char *sender);

struct spelled_sender {
    char text[SLOTSHARE_SENDER_MAX + 1];
};

/** Return a sender for people to read: a local user as limits list it, and in place of a name that
 * has lost its letters (sender_normalize()), the spelling of the typed name that leads to it.
 * @param sender  normalized */
struct spelled_sender typed_name_spell_sender(const struct typed_name *typed, const char *sender);

/** Return whether a section names its receiver, or has a pattern for that. */
bool typed_name_is_listed_receiver(const struct typed_name *typed);

/** How a name fits a counter. The higher, the more exactly. */
enum name_fit {
    FIT_NONE,
    FIT_COVERED,  /**< the counter's section or pattern covers the receiver */
    FIT_PROVIDER, /**< the provider lists the counter's receiver */
    FIT_SENDER,   /**< the counter is of one of the senders */
    FIT_PART,     /**< its name has the section, the binding, the address or the receiver */
    FIT_WHOLE,
};

/** @param mx_host  one of the receiver's MX hosts; NULL: the receiver stands for a host, too */
enum name_fit typed_name_fit(const struct typed_name *typed, const char *mx_host,
                             const char *counter);
