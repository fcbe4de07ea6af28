/* SPDX-License-Identifier: MIT */
/* Find the quota in force that a name of the pending file stands for: see pending_names.h. */
#include "tools/slotshare/pending_names.h"

#include <strings.h>
#include <sysexits.h>

#include "conf/base/parser.h"
#include "conf/quota/successors.h"
#include "include/private/pauses.h"
#include "shm/monitor/snapshot.h"
#include "tools/lib/print.h"

static bool is_named(const struct conf_limit *limit, const char *name) {
    return limit->scope == SLOTSHARE_SCOPE_LIMIT && strcasecmp(limit->binding, name) == 0;
}

/* Return a quota that the edit gives this name, or takes it from; NULL: there is none.
 * @param others  pairs.successor or pairs.predecessor, whichever belongs to `conf` */
static const struct conf_limit *
find_other_side(const struct conf *conf, const struct conf_limit **others, const char *name) {
    for (size_t i = 0; i < conf->limits; i++) {
        if (others[i] != NULL && is_named(&conf->limit[i], name)) {
            return others[i];
        }
    }
    return NULL;
}

static bool has_limit_named(const struct conf *conf, const char *name) {
    for (size_t i = 0; i < conf->limits; i++) {
        if (is_named(&conf->limit[i], name)) {
            return true;
        }
    }
    return false;
}

static int translate(const char *program, const struct quota_pairs *pairs, const char **name,
                     char buffer[SLOTSHARE_BINDING_MAX + 1]) {
    const struct conf_limit *former = find_other_side(pairs->next, pairs->predecessor, *name);
    const struct conf_limit *future = find_other_side(pairs->current, pairs->successor, *name);
    const bool is_in_both =
        has_limit_named(pairs->current, *name) && has_limit_named(pairs->next, *name);
    char header[CONF_SECTION_TEXT];

    if (is_in_both && (former != NULL || future != NULL)) {
        print_line(stderr,
                   "%s: nothing has changed, because [limit \"%s\"] is one quota now, and another "
                   "in the new file. 'slotshare status' says what that file waits for",
                   program, *name);
        return EX_CONFIG;
    }
    if (former == NULL) {
        return EX_OK;
    }

    print_line(stderr, "%s: until all members have the new file, [limit \"%s\"] is still %s%s",
               program, *name, section_format_header(former, header),
               former->scope == SLOTSHARE_SCOPE_LIMIT ? "" : ", so name that instead");
    if (former->scope != SLOTSHARE_SCOPE_LIMIT) {
        return EX_CONFIG;
    }
    (void)snprintf(buffer, SLOTSHARE_BINDING_MAX + 1, "%s", former->binding);
    *name = buffer;
    return EX_OK;
}

int pending_names_translate(const struct bridge_client *client, const char **name,
                            char buffer[SLOTSHARE_BINDING_MAX + 1]) {
    struct segment_reader reader = {.name = client->name, .directory = client->directory};
    struct slotshare_segment_stat stat;
    struct quota_pairs pairs = {0};
    int status = EX_OK;

    const bool has_segment = segment_reader_stat(&reader, &stat) == SLOTSHARE_OK;
    struct conf *pending =
        has_segment ? slotshare_private_read_pending_config(reader.handle) : NULL;
    struct conf *in_force = pending != NULL ? slotshare_private_read_config(reader.handle) : NULL;
    if (in_force != NULL && quota_pairs_find(in_force, pending, &pairs)) {
        status = translate(client->program, &pairs, name, buffer);
    }

    quota_pairs_free(&pairs);
    conf_free(in_force);
    conf_free(pending);
    segment_reader_close(&reader);
    return status;
}
