/* SPDX-License-Identifier: MIT */
/* Parse the options that say what `slotshare notify` does at an alarm. */
#include "conf/parse/alarm_options.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "conf/base/option_table.h"

void alarm_option_set_pause_when(struct parse *parse) {
    struct conf_limit *limit = &((struct stanza *)parse->object)->limit;
    char word[16]; /* longer than any keyword */

    for (const char *cursor = parse->value; option_next_list_item(&cursor, word, sizeof word);) {
        if (strcasecmp(word, "rejected") == 0) {
            limit->pause_when |= CONF_ALARM_REJECTED;
        } else if (strcasecmp(word, "flood") == 0) {
            limit->pause_when |= CONF_ALARM_FLOOD;
        } else {
            option_report_bad_value(parse, "write rejected, flood or both, or remove the line");
            return;
        }
    }
}

bool conf_is_notify_address(const char *text) {
    static const char allowed[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
                                  "@._+=-";
    const size_t length = strlen(text);
    if (length == 0 || length > CONF_NOTIFY_MAX || strspn(text, allowed) != length) {
        return false;
    }

    const bool has_both_ends = strchr("@-", text[0]) == NULL && text[length - 1] != '@';
    return has_both_ends && strchr(text, '@') == strrchr(text, '@');
}

void alarm_option_set_notify(struct parse *parse) {
    if (conf_is_notify_address(parse->value)) {
        (void)snprintf(parse->conf->notify, sizeof parse->conf->notify, "%s", parse->value);
    } else {
        option_report_bad_value(parse, "write one plain address in ASCII, such as "
                                       "postmaster@example.org. For several, name an alias");
    }
}
