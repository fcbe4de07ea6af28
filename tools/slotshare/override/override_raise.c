/* SPDX-License-Identifier: MIT */
/* Set or end the raise of one sender: in a cluster through the bridge, and else in the segment. */
#include "tools/slotshare/override/override_raise.h"

#include <sysexits.h>
#include <time.h>

#include "conf/base/parser.h"
#include "include/private/pauses.h"
#include "tools/slotshare/host/bridge_change.h"
#include "tools/slotshare/host/config_file.h"

static struct conf_override raise_of(const struct settings *settings,
                                     const struct conf_override *override) {
    struct conf_override raise = *override;
    raise.is_raise = true;
    (void)conf_override_set_counter(&raise, settings->sender_names.counter);
    return raise;
}

bool raise_is_asked_for(const struct settings *settings, const struct conf_override *override) {
    struct conf *conf = config_read_in_force(&settings->client);
    if (conf == NULL) {
        return false;
    }

    const struct conf_override raise = raise_of(settings, override);
    const struct conf_limit wanted = conf_override_to_limit(&raise);
    const struct conf_limit *limit = section_find(conf, conf->limits, &wanted);
    int32_t for_others = SLOTSHARE_UNLIMITED;
    if (limit != NULL) {
        struct conf_override whole = raise;
        whole.counter[0] = '\0';
        const struct conf_override *of_limit = conf_override_find(&conf->changes, &whole);
        const bool is_overridden = of_limit != NULL && of_limit->limit != 0;
        for_others = is_overridden ? of_limit->limit : conf_limit_during_open_hours(conf, limit);
    }

    conf_free(conf);
    return limit_is_lower(for_others, override->limit);
}

/* Only the bridge knows a raise that waits for its commit. */
static bool bridge_has_raise(const json_t *status, const char *counter) {
    size_t i;
    json_t *entry;
    json_array_foreach(json_object_get(json_object_get(status, "changes"), "overrides"), i, entry) {
        if (field_is_true(entry, "raise") && field_equals(entry, "counter", counter)) {
            return true;
        }
    }
    return false;
}

bool raise_exists(const struct settings *settings) {
    if (cluster_bridge_has_run(&settings->client)) {
        json_t *status = ask_bridge_status_quietly(&settings->client);
        if (status != NULL) {
            const bool exists = bridge_has_raise(status, settings->sender_names.counter);
            json_decref(status);
            return exists;
        }
    }

    const struct conf_override raise = raise_of(settings, &(struct conf_override){.limit = 0});
    struct conf *conf = config_read_in_force(&settings->client);
    const struct conf_override *found =
        conf != NULL ? conf_override_find(&conf->changes, &raise) : NULL;
    const bool exists = found != NULL && (int64_t)found->until > time(NULL);
    conf_free(conf);
    return exists;
}

int raise_change(const struct settings *settings, const struct conf_override *override) {
    const struct bridge_client *client = &settings->client;
    struct conf_override raise = raise_of(settings, override);
    if (cluster_bridge_has_run(client)) {
        struct conf_changes change = {.overrides = 1, .override = &raise};
        return ask_bridge_to_apply_change(client, &change, /* all = */ false);
    }

    slotshare *handle = NULL;
    const int status = open_segment(client, /* read_only = */ false, &handle);
    if (status != EX_OK) {
        return status;
    }

    char error[ERROR_TEXT_SIZE] = "";
    (void)slotshare_sign(handle, user_name(), client->reason);
    const int result = slotshare_private_change_raise(handle, &raise, error, sizeof error);
    slotshare_close(handle);
    if (result != SLOTSHARE_OK) {
        return command_print_library_error(client->program, result, error);
    }

    report_change_author_to_bridge(client, raise.over ? "clear" : "override", &raise);
    if (!settings->is_answered) {
        puts(raise.over ? "cleared" : "in force");
    }
    return EX_OK;
}

void raise_print_effect(const struct settings *settings, const struct conf_override *override) {
    struct slotshare_detail detail = {.limit = override->limit};
    slotshare *handle = NULL;

    if (open_segment(&settings->client, /* read_only = */ true, &handle) == EX_OK) {
        (void)slotshare_explain_detail(handle, settings->sender_names.counter, NULL, &detail,
                                       sizeof detail);
    }
    slotshare_close(handle);

    print_line(stdout, "%s has the limit %d until %s; what it has sent still counts",
               settings->sender, (int) override->limit,
               text_day_and_time((int64_t) override->until).text);
    if (detail.limit == 0) {
        print_line(stdout, "but [limit \"%s\"] is closed now, so its mail waits until that opens",
                   settings->section.limit);
    }
}
