/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: say so if the last refusal is about the rate of a sender's domain, and slows
 * no mail. That is meant if the refused sender is not at that domain (conf/backoff/domain_rate.h).
 */
#include "conf/backoff/domain_rate.h"

#include <string.h>

#include "tools/slotshare/explain/explain.h"

/* Does a pace slow mail because of this reply? */
static bool has_pace_for_reply(const struct findings *facts, const char *reply) {
    size_t index;
    const json_t *pace;
    json_array_foreach(json_object_get(facts->changes, "paces"), index, pace) {
        const char *part = pace_name_find_domain(field_text(pace, "name"));
        if (part == NULL) {
            /* A rule of the operator can have begun this one. It keeps the start of its reply. */
            if (strstr(field_text(pace, "reply"), "4.7.28") != NULL) {
                return true;
            }
            continue;
        }

        char domain[SLOTSHARE_DOMAIN_MAX + 1];
        (void)snprintf(domain, sizeof domain, "%.*s", (int)strcspn(part, ","), part);
        if (reply_names_domain(reply, domain)) {
            return true;
        }
    }
    return false;
}

void explain_write_ignored_domain_rate(FILE *line, const struct findings *facts) {
    const char *reply = field_text(facts->failing, "last_reply");
    if (reply_is_rate_of_domain(/* rules = */ NULL, reply) && !has_pace_for_reply(facts, reply)) {
        fputs("\nthat reply slows no mail now. To spare other customers, slotshare ignores it "
              "unless the sender is at the domain that it names. If all your mail has one domain, "
              "write into [defaults]:\t" DOMAIN_RATE_RULE,
              line);
    }
}
