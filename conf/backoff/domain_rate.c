/* SPDX-License-Identifier: MIT */
/* Recognize a reply about the rate of one sender's domain. */
#include "conf/backoff/domain_rate.h"

#include <ctype.h>
#include <string.h>

bool reply_is_rate_of_domain(const struct ruleset *rules, const char *reply) {
    struct reply_rule rule;
    if (reply[0] != '4' || strstr(reply, "4.7.28") == NULL || strcasestr(reply, "domain") == NULL) {
        return false;
    }
    return reply_classify(rules, reply, &rule) == REPLY_IGNORED && rule.source != NULL;
}

/* Does a name go on with this text? A dot can also end a sentence. */
static bool continues_name(const char *text) {
    return isalnum((unsigned char)text[text[0] == '.' ? 1 : 0]) != 0 || text[0] == '-';
}

bool reply_names_domain(const char *reply, const char *domain) {
    if (domain[0] == '\0') {
        return false;
    }

    for (const char *at = strcasestr(reply, domain); at != NULL; at = strcasestr(at + 1, domain)) {
        const bool begins_word = at > reply && (at[-1] == ' ' || at[-1] == '[');
        if (begins_word && !continues_name(at + strlen(domain))) {
            return true;
        }
    }
    return false;
}
