/* SPDX-License-Identifier: MIT */
/* Translate a private address that an operator has typed, unless it names counters already. */
#include "tools/slotshare/names/typed_address.h"

#include <string.h>

#include <slotshare/stat.h>

#include "conf/base/name.h"
#include "conf/cluster/member_url.h"
#include "conf/ruleset/source_address.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/config_file.h"

/* Return whether a line of source_address gives mail this address. */
static bool begins_a_line(const char *lines, const char *address) {
    const size_t length = strlen(address);

    for (const char *end = strchr(lines, '\n'); end != NULL; end = strchr(end + 1, '\n')) {
        if (strcspn(end + 1, " \n") == length && strncmp(end + 1, address, length) == 0) {
            return true;
        }
    }
    return false;
}

struct counter_search {
    const char *address;
    bool is_found;
};

static int note_counter_of_address(const struct slotshare_counter_stat *stat, void *arg) {
    struct counter_search *search = arg;
    struct name_parts parts;

    search->is_found =
        name_split_counter(stat->name, &parts) &&
        strcmp(identity_split(parts.connection.binding).address, search->address) == 0;
    return search->is_found;
}

/* The source_address of another member can have given a counter this address. */
static bool segment_counts_address(const struct bridge_client *client, const char *address) {
    struct segment_reader source = {.name = client->name, .directory = client->directory};
    struct counter_search search = {.address = address};
    struct slotshare_segment_stat stat;

    if (segment_reader_stat(&source, &stat) == SLOTSHARE_OK) {
        (void)slotshare_stat_counters(source.handle, note_counter_of_address, &search);
    }
    segment_reader_close(&source);
    return search.is_found;
}

const char *typed_address_as_counted(const struct bridge_client *client, const char *file,
                                     const char *typed, char buffer[SOURCE_ADDRESS_SIZE]) {
    char address[SOURCE_ADDRESS_SIZE];

    if (name_normalize_address(typed, address) <= 0 ||
        address_kind_of_host(address) == ADDRESS_PUBLIC) {
        return typed;
    }
    if (file == NULL && segment_counts_address(client, address)) {
        return typed;
    }

    struct conf *conf = file != NULL ? load_file(file) : config_read_in_force(client);
    const char *lines = conf != NULL ? conf->source_addresses : "";
    const char *counted = typed;
    if (!begins_a_line(lines, address)) {
        const struct default_addresses defaults = find_default_source_addresses();
        source_address_choose(lines, strlen(lines), &defaults, /* binding = */ address,
                              /* stated = */ "", buffer);
        print_line(stderr, "note: mail from %s counts as the address %s", typed, buffer);
        counted = buffer;
    }
    conf_free(conf);
    return counted;
}
