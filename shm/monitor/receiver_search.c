/* SPDX-License-Identifier: MIT */
/* Search for receivers and sections: see receiver_search.h. */
#include "shm/monitor/receiver_search.h"

#include <stdlib.h>
#include <string.h>

#include "conf/check/name_fit.h"
#include "conf/providers/providers.h"
#include "include/private/pauses.h"
#include "shm/util/text.h"

struct receiver_search {
    struct conf *conf, *providers;
    struct typed_name typed;
    bool knows_name;
    char text[SLOTSHARE_COUNTER_MAX + 1];
};

struct receiver_search *receiver_search_begin(slotshare *handle, const char *text) {
    struct receiver_search *search = calloc(1, sizeof *search);
    if (search == NULL) {
        return NULL;
    }

    (void)snprintf(search->text, sizeof search->text, "%s", text);
    search->conf = slotshare_private_read_config(handle);
    search->providers = providers_load_list();
    typed_name_read(search->text, search->conf, search->providers, &search->typed);
    search->knows_name = typed_name_is_listed_receiver(&search->typed);
    return search;
}

const char *receiver_search_name(const struct receiver_search *search) {
    return search->typed.is_counter ? search->typed.whole : search->typed.receiver;
}

json_t *receiver_search_sections_json(const struct receiver_search *search) {
    json_t *rows = json_array();

    for (size_t i = 0; search->conf != NULL && i < search->conf->limits; i++) {
        const struct conf_limit *limit = &search->conf->limit[i];
        const size_t place = limit == search->typed.limit ? 0 : json_array_size(rows);
        char row[SLOTSHARE_COUNTER_MAX + 1];

        name_of_section_counter(limit->scope, limit->binding, limit->name, CONF_OPEN, row);
        (void)json_array_insert_new(rows, place, text_to_json_string(row));
    }
    return rows;
}

bool receiver_search_finds(struct receiver_search *search, const char *counter) {
    const struct typed_name *typed = &search->typed;
    const enum name_fit fit = typed_name_fit(typed, /* mx_host = */ NULL, counter);

    search->knows_name |= fit != FIT_NONE;
    return fit >= FIT_PROVIDER || strcasestr(counter, typed->whole) != NULL ||
           (*typed->receiver != '\0' && strstr(counter, typed->receiver) != NULL);
}

bool receiver_search_knows_name(const struct receiver_search *search) {
    return search->knows_name;
}

void receiver_search_free(struct receiver_search *search) {
    if (search != NULL) {
        conf_free(search->conf);
        conf_free(search->providers);
        free(search);
    }
}
