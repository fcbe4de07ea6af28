/* SPDX-License-Identifier: MIT */
/*
 * List the overrides that set a sender's limits. `clear --sender` may end only its own ones:
 *
 *     own      of its counter, or of a [limit] that lists no other sender
 *     shared   of the counter of its domain, or of any other [limit] for senders that counts it
 */
#include "tools/slotshare/override/overridden_sender.h"

#include <sysexits.h>

#include "conf/base/local_user.h"
#include "conf/check/name_fit.h"
#include "include/private/pauses.h"
#include "shm/monitor/senders/title.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/changes/override_list.h"
#include "tools/slotshare/override/override_sender_limit.h"

struct search {
    const struct typed_name *typed;
    const struct slotshare_section *names;
    const json_t *overrides; /* all, from changes_list() */
    struct sender_overrides *out;
};

static bool is_unset_or_equal(const char *wanted, const char *name) {
    return wanted == NULL || (name != NULL && strcmp(wanted, name) == 0);
}

static bool is_unset_or_receiver(const char *wanted, const char *name) {
    char receiver[SLOTSHARE_DOMAIN_MAX + 1];
    return wanted == NULL ||
           (typed_name_read_receiver(wanted, receiver) && is_unset_or_equal(receiver, name));
}

static bool names_select(const struct slotshare_section *names,
                         const struct conf_override *override) {
    struct name_parts counter = {.limit = NULL};
    (void)name_split_counter(override->counter, &counter);

    return is_unset_or_equal(names->limit, override->binding) &&
           is_unset_or_equal(names->rate, name_option[override->option].unit) &&
           is_unset_or_receiver(names->domain, counter.connection.domain) &&
           is_unset_or_receiver(names->host, counter.connection.host);
}

/* @param entry  its element of search->overrides */
static void add_override(const struct search *search, struct conf_override *override,
                         const json_t *entry, bool is_own) {
    const bool is_selected = is_own && names_select(search->names, override);

    override->limit = (int32_t)field_number(entry, "limit");
    (void)conf_override_put(is_selected ? &search->out->selected : &search->out->others, override);
}

static bool is_within_domain(const struct typed_name *typed, const char *pattern) {
    for (size_t i = 0; *pattern == '*' && i < typed->senders; i++) {
        if (sender_is_listed_as(typed->sender[i].here, pattern)) {
            return true;
        }
    }
    return false;
}

static void add_overrides_of_counters(const struct search *search) {
    size_t i;
    const json_t *entry;

    json_array_foreach(search->overrides, i, entry) {
        const char *counter = field_text(entry, "counter");
        const struct sender_name sender = sender_of_counter(counter);
        const bool is_own = typed_name_means_sender(search->typed, sender.text);
        struct conf_override override = {.scope = SLOTSHARE_SCOPE_NONE};

        if ((is_own || is_within_domain(search->typed, sender.text)) &&
            conf_override_set_counter(&override, counter)) {
            add_override(search, &override, entry, is_own);
        }
    }
}

static void add_overrides_of_section(const struct search *search, const struct conf *conf,
                                     const struct conf_limit *limit) {
    bool is_counted = false;
    bool is_own = false;
    for (size_t i = 0; i < search->typed->senders; i++) {
        const char *sender = search->typed->sender[i].here;
        if (sender_limit_counts(conf, limit, sender)) {
            is_counted = true;
            is_own |= sender_limit_is_dedicated(conf, limit, sender);
        }
    }
    if (!is_counted) {
        return;
    }

    /* Try each option, because an override of 0 can close one that the file does not set. */
    struct conf_override override = {.scope = limit->scope};
    memcpy(override.binding, limit->binding, sizeof override.binding);
    for (override.option = CONF_OPEN; override.option < CONF_OPTIONS; override.option++) {
        char target[CONF_SECTION_TEXT];
        const json_t *entry =
            field_find(search->overrides, "of", conf_override_format_target(&override, target));
        if (entry != NULL) {
            add_override(search, &override, entry, is_own);
        }
    }
}

int sender_overrides_read(const struct bridge_client *client, const struct typed_name *typed,
                          const struct slotshare_section *names, struct sender_overrides *out) {
    slotshare *handle = NULL;
    json_t *list = NULL;

    *out = (struct sender_overrides){0};
    const int status = open_segment(client, /* read_only = */ true, &handle);
    if (status != EX_OK) {
        return status;
    }

    json_t *bridge = cluster_bridge_has_run(client) ? ask_bridge_status_quietly(client) : NULL;
    const int result = changes_list(handle, bridge, &list);
    struct conf *conf = slotshare_private_read_config(handle);
    json_decref(bridge);
    slotshare_close(handle);

    const struct search search = {typed, names, json_object_get(list, "overrides"), out};
    add_overrides_of_counters(&search);
    for (size_t i = 0; conf != NULL && i < conf->limits; i++) {
        add_overrides_of_section(&search, conf, &conf->limit[i]);
    }

    conf_free(conf);
    json_decref(list);
    return result == SLOTSHARE_OK ? EX_OK
                                  : command_print_library_error(client->program, result, "");
}

void sender_overrides_free(struct sender_overrides *overrides) {
    conf_changes_free(&overrides->selected);
    conf_changes_free(&overrides->others);
}
