/* SPDX-License-Identifier: MIT */
/*
 * slotshare __limits [FILE]: list the enforced limits of a file, or those in force, as JSON. This
 * is private to the commands that are scripts, so that they need no parser of their own.
 * slotshare __overrides lists the operator's overrides in the same form.
 *
 * The output is an array with one object for each limit:
 *   section     its header and option
 *   limit       its value during its open hours
 *   recipients  it counts recipients
 *   senders     it depends on the sender
 *   named       it applies only to the senders that it names
 *   window_s    the window of a rate; 0 for open connections
 *   closed_s    the longest time for which its hours close it
 *   hosts       the MX hosts that it names without a wildcard
 *   domains     see distinguishes_domains()
 */
#include <sysexits.h>

#include "base/time_units.h"
#include "conf/time/hours.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/changes/override_list.h"
#include "tools/slotshare/host/bridge_client.h"
#include "tools/slotshare/host/config_file.h"

enum { WEEK_MINUTES = 7 * 24 * 60 };

/* Return the longest time for which its hours close a limit within the next two weeks. That is 0
 * for a limit without hours. */
static uint32_t longest_closure_minutes(const struct conf *conf, const struct conf_limit *limit) {
    const uint32_t end = conf->changes.minute + 2 * WEEK_MINUTES;
    uint32_t minute = conf->changes.minute;
    uint32_t longest = 0;

    while (limit->hours != 0 && minute < end) {
        int32_t utc_offset_min;
        const uint32_t next = hours_next_open_or_close(conf, limit, minute, &utc_offset_min);
        if (!hours_are_open(conf, limit, minute) && next - minute > longest) {
            longest = next - minute;
        }
        minute = next;
    }
    return longest;
}

/* Return the hosts that a limit names without a wildcard. */
static json_t *list_exact_hosts(const struct conf *conf, const struct conf_limit *limit) {
    json_t *hosts = json_array();

    const char *header_host =
        limit->scope != SLOTSHARE_SCOPE_LIMIT ? conf_limit_names(limit).host : NULL;
    if (header_host != NULL && *header_host != '\0' && *header_host != '*') {
        (void)json_array_append_new(hosts, text_to_json_string(header_host));
    }

    for (uint32_t i = 0; i < limit->selectors; i++) {
        const struct conf_selector *selector = &conf->selector[limit->selector + i];
        if (selector->part == CONF_PART_HOST && selector->name[0] != '*') {
            (void)json_array_append_new(hosts, text_to_json_string(selector->name));
        }
    }
    return hosts;
}

/* Return whether the limit keeps Exim from sending several domains to a smarthost in one message.
 */
static bool distinguishes_domains(const struct conf_limit *limit) {
    if (limit->scope == SLOTSHARE_SCOPE_GLOBAL && !conf_counts_messages(limit->option)) {
        return false;
    }

    const unsigned parts = limit->parts | limit->listed;
    const bool counts_or_lists_domains = (parts & (CONF_PART_DOMAIN | CONF_PART_NOT_DOMAIN)) != 0;
    return counts_or_lists_domains || *conf_limit_names(limit).domain != '\0';
}

static void append_limit_if_enforced(json_t *list, const struct conf *conf,
                                     const struct conf_limit *limit) {
    char header[CONF_SECTION_TEXT];
    const int32_t value = conf_limit_during_open_hours(conf, limit);
    if (value < 0 || limit->observed) {
        return;
    }

    json_t *section = text_to_json_string(conf_format_section_and_option(limit, header));
    const bool counts_recipients = conf_counts_recipients(limit->option);
    const bool is_by_sender = conf_is_by_sender(limit);
    const json_int_t window_s = limit->seconds;
    const json_int_t closed_s = (json_int_t)MINUTE_S * longest_closure_minutes(conf, limit);
    json_t *hosts = list_exact_hosts(conf, limit);

    /* clang-format off */
    json_t *entry = json_pack("{s:o, s:i, s:b, s:b, s:b, s:I, s:I, s:o, s:b}",
                              "section", section,
                              "limit", value,
                              "recipients", counts_recipients,
                              "senders", is_by_sender,
                              "named", (limit->listed & CONF_PART_SENDER) != 0,
                              "window_s", window_s,
                              "closed_s", closed_s,
                              "hosts", hosts,
                              "domains", distinguishes_domains(limit));
    /* clang-format on */
    (void)json_array_append_new(list, entry);
}

/* Takes ownership. @return the exit status */
static int print_list(json_t *list) {
    const int status = json_dumpf(list, stdout, JSON_COMPACT) == 0 ? EX_OK : EX_OSERR;

    json_decref(list);
    return command_flush_stdout("slotshare", status);
}

/* @param conf  this frees it; NULL: so is the result */
static json_t *describe_limits(struct conf *conf) {
    if (conf == NULL) {
        return NULL;
    }

    json_t *list = json_array();
    for (size_t i = 0; i < conf->limits; i++) {
        append_limit_if_enforced(list, conf, &conf->limit[i]);
    }
    conf_free(conf);
    return list;
}

static json_t *describe_overrides(const struct bridge_client *client) {
    static const struct conf no_file;
    struct segment_reader reader = {.name = client->name, .directory = client->directory};
    struct slotshare_segment_stat stat;
    struct conf_changes changes = {0};

    json_t *list = json_array();
    const bool is_read = segment_reader_stat(&reader, &stat) == SLOTSHARE_OK &&
                         changes_read(reader.handle, &changes) == SLOTSHARE_OK;
    for (uint32_t i = 0; is_read && i < changes.overrides; i++) {
        const struct conf_override *override = &changes.override[i];
        const struct conf_limit limit = conf_override_to_limit(override);
        if (!override->over && !override->is_raise && !conf_override_is_back_off(override)) {
            append_limit_if_enforced(list, &no_file, &limit);
        }
    }

    conf_changes_free(&changes);
    segment_reader_close(&reader);
    return list;
}

json_t *describe_limits_in_force(const struct bridge_client *client) {
    return json_pack("{s:s?, s:o?, s:o}", "segment", client->name, "limits",
                     describe_limits(config_read_in_force(client)), "overrides",
                     describe_overrides(client));
}

int list_limits(const char *path) {
    struct bridge_client client = {.name = NULL};

    bridge_client_init(&client, &command_reload);
    json_t *list = describe_limits(path != NULL ? load_file(path) : config_read_in_force(&client));
    return list != NULL ? print_list(list) : EX_CONFIG;
}

int list_overriding_limits(void) {
    struct bridge_client client = {.name = NULL};

    bridge_client_init(&client, &command_reload);
    return print_list(describe_overrides(&client));
}
