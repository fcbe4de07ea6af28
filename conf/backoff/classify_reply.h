/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Classify SMTP replies: does the receiver complain about too many connections, about the sending
 * rate, or about the sender as such? There is no standard for this, so replies are matched against
 * rules of the form "MEANING = TEXT", which slotshare.ini(5) describes. The built-in rules of
 * replies.ini come first and the operator's last, and the last matching rule wins.
 *
 * Thread-safe on different objects; on rule sets as in ruleset.h.
 */
#include <stdbool.h>
#include <stddef.h>

#include <slotshare/slotshare.h>

#include "conf/conf.h"
#include "conf/ruleset/ruleset.h"

enum { REPLY_READ = 512 /**< bytes of a reply that are read */ };

enum reply_meaning {
    REPLY_UNKNOWN, /**< no rule matches */
    REPLY_TOO_MANY,
    REPLY_TOO_FAST,
    REPLY_BLOCKED, /**< the receiver refuses all mail of this sender */
    REPLY_IGNORED, /**< it says nothing about limits */
};

/** The option in slotshare.ini that gives replies each meaning; NULL for REPLY_UNKNOWN. */
extern const char *const reply_option[];

/** The rule that matches a reply. */
struct reply_rule {
    const char *text; /**< the rule as written, without the option; not terminated */
    size_t length;
    const char *source; /**< software or receiver; NULL: a rule of slotshare.ini */
};

/** Append a rule, which takes precedence over the existing ones. @return 0; -1: out of memory. */
int reply_add_rule(struct conf *conf, enum reply_meaning meaning, const char *text);

/** Get a built-in rule by its index. Its text is NUL-terminated.
 * @return REPLY_UNKNOWN: there is none */
enum reply_meaning reply_get_built_in_rule(size_t index, struct reply_rule *rule);

/**
 * Return the meaning of a reply, which may contain any bytes. Takes about 0.1 ms, and allocates
 * nothing.
 * @param rules  NULL: only the built-in rules
 * @param rule  gets the matching rule, unless it is NULL or the result is REPLY_UNKNOWN. If
 *              another process can replace the rule set, do not read its text.
 */
enum reply_meaning reply_classify(const struct ruleset *rules, const char *text,
                                  struct reply_rule *rule);
