/* SPDX-License-Identifier: MIT */
/* slotshare __limits FILE: list the enforced limits of a configuration as JSON. It is private to
 * the commands that are scripts, so that they need no parser of their own. */
#include <sysexits.h>

#include "conf/time/hours.h"
#include "tools/slotshare/commands.h"

enum { WEEK_MINUTES = 7 * 24 * 60 };

/* Return the longest time for which its hours close a limit within the next two weeks. */
static uint32_t longest_closure_minutes(const struct conf *conf, const struct conf_limit *limit) {
    const uint32_t end = conf->changes.minute + 2 * WEEK_MINUTES;
    uint32_t longest = 0;
    for (uint32_t minute = conf->changes.minute, next; limit->hours != 0 && minute < end;
         minute = next) {
        int32_t utc_offset_min;
        next = hours_next_open_or_close(conf, limit, minute, &utc_offset_min);
        if (!hours_are_open(conf, limit, minute) && next - minute > longest) {
            longest = next - minute;
        }
    }
    return longest;
}

/* Return the hosts that a limit names without a wildcard. */
static json_t *list_exact_hosts(const struct conf *conf, const struct conf_limit *limit) {
    json_t *hosts = json_array();
    const char *own = limit->scope != SLOTSHARE_SCOPE_LIMIT ? conf_limit_names(limit).host : NULL;
    if (own != NULL && *own != '\0' && *own != '*') {
        (void)json_array_append_new(hosts, text_to_json_string(own));
    }

    for (uint32_t i = 0; i < limit->selectors; i++) {
        const struct conf_selector *selector = &conf->selector[limit->selector + i];
        if (selector->part == CONF_PART_HOST && selector->name[0] != '*') {
            (void)json_array_append_new(hosts, text_to_json_string(selector->name));
        }
    }
    return hosts;
}

/* Does it keep Exim from sending several domains to a smarthost in one message? */
static bool tells_domains_apart(const struct conf_limit *limit) {
    if (limit->scope == SLOTSHARE_SCOPE_GLOBAL && !conf_counts_messages(limit->option)) {
        return false;
    }
    return ((limit->parts | limit->listed) & (CONF_PART_DOMAIN | CONF_PART_NOT_DOMAIN)) != 0 ||
           *conf_limit_names(limit).domain != '\0';
}

int list_limits(const char *path) {
    struct conf *conf = load_file(path);
    if (conf == NULL) {
        return EX_CONFIG;
    }
    json_t *list = json_array();
    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        const int32_t value = conf_limit_during_open_hours(conf, limit);
        char section[CONF_SECTION_TEXT];
        if (value >= 0 && !limit->observed) {
            (void)json_array_append_new(
                list,
                json_pack("{s:o, s:i, s:b, s:b, s:I, s:I, s:o, s:b}", "section",
                          text_to_json_string(conf_format_section_and_option(limit, section)),
                          "limit", value, "recipients", conf_counts_recipients(limit->option),
                          "senders", conf_is_by_sender(limit), "window_s",
                          (json_int_t)limit->seconds, "closed_s",
                          (json_int_t)60 * longest_closure_minutes(conf, limit), "hosts",
                          list_exact_hosts(conf, limit), "domains", tells_domains_apart(limit)));
        }
    }
    const int status = json_dumpf(list, stdout, JSON_COMPACT) == 0 ? EX_OK : EX_OSERR;
    json_decref(list);
    conf_free(conf);
    return command_flush_stdout("slotshare", status);
}
