/* SPDX-License-Identifier: MIT */
/* Look for the name of a next hop: see next_hop.h. */
#include "tools/slotshare/pause/next_hop.h"

#include <string.h>

#include "conf/base/name.h"
#include "shm/monitor/snapshot.h"
#include "shm/util/json_fields.h"
#include "tools/slotshare/adapters.h"
#include "tools/slotshare/routes.h"

struct search {
    const char *name;
    bool is_found;
};

/* @param name  can be NULL */
static void compare_name(struct search *search, const char *name) {
    search->is_found |= name != NULL && strcasecmp(name, search->name) == 0;
}

static void search_limits(struct search *search, const struct conf *conf) {
    for (size_t i = 0; i < conf->limits; i++) {
        compare_name(search, conf->limit[i].name);
    }
    for (size_t i = 0; i < conf->selectors; i++) {
        compare_name(search, conf->selector[i].name);
    }
}

static void search_counters(struct search *search, const struct bridge_client *client) {
    static const struct snapshot_choice all_counters = {.idle = true};
    struct segment_reader reader = {.name = client->name, .directory = client->directory};
    struct snapshot snapshot = {0};
    struct name_parts parts;

    (void)snapshot_read(&reader, &all_counters, &snapshot);
    for (size_t i = 0; i < snapshot.counters; i++) {
        if (name_split_counter(snapshot.counter[i].stat.name, &parts)) {
            compare_name(search, parts.connection.domain);
            compare_name(search, parts.connection.host);
        }
    }
    snapshot_free(&snapshot);
    segment_reader_close(&reader);
}

bool next_hop_is_known(const struct bridge_client *client, const struct conf *conf,
                       const char *name) {
    struct search search = {.name = name};

    if (conf != NULL) {
        search_limits(&search, conf);
    }
    search_counters(&search, client);
    for (size_t i = 0; i < json_array_size(adapters_all()); i++) {
        const char *server = field_text(json_array_get(adapters_all(), i), "name");
        const json_t *hops = json_object_get(routes_survey(server), "next_hops");
        search.is_found |= field_find_by_name(hops, name) != NULL;
    }
    return search.is_found;
}
