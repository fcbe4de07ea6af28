/* SPDX-License-Identifier: MIT */
/* Look for the name of a next hop: see next_hop.h. */
#include "tools/slotshare/pause/next_hop.h"

#include <string.h>

#include "conf/base/name.h"
#include "conf/check/name_fit.h"
#include "shm/monitor/snapshot.h"
#include "shm/util/json_fields.h"
#include "tools/slotshare/adapters/adapters.h"
#include "tools/slotshare/adapters/routes.h"

static bool is_counted(const struct bridge_client *client, const char *name) {
    static const struct snapshot_choice all_counters = {.idle = true};
    struct segment_reader reader = {.name = client->name, .directory = client->directory};
    struct snapshot snapshot = {0};
    struct name_parts parts;
    const struct slotshare_connection *to = &parts.connection;
    bool is_found = false;

    (void)snapshot_read(&reader, &all_counters, &snapshot);
    for (size_t i = 0; i < snapshot.counters && !is_found; i++) {
        is_found = name_split_counter(snapshot.counter[i].stat.name, &parts) &&
                   ((to->domain != NULL && strcmp(to->domain, name) == 0) ||
                    (to->host != NULL && strcmp(to->host, name) == 0));
    }
    snapshot_free(&snapshot);
    segment_reader_close(&reader);
    return is_found;
}

bool next_hop_is_known(const struct bridge_client *client, const struct typed_name *typed) {
    bool is_found = typed_name_is_listed_receiver(typed) || is_counted(client, typed->receiver);

    for (size_t i = 0; i < json_array_size(adapters_all()) && !is_found; i++) {
        const char *server = field_text(json_array_get(adapters_all(), i), "name");
        const json_t *hops = json_object_get(routes_survey(server), "next_hops");
        is_found = field_find_by_name(hops, typed->receiver) != NULL;
    }
    return is_found;
}
