/* SPDX-License-Identifier: MIT */
/* Find the quota in force that a name of the pending file stands for: see pending_names.h. */
#include "tools/slotshare/names/pending_names.h"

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

/* What a name of the pending file stands for in the limits in force. */
struct meaning {
    const struct conf_limit *limit; /* NULL: nothing yet */
    bool is_unclear;
};

/* Each option of a [limit] has a past of its own. An edit can merge two sections, or swap them. */
static struct meaning find_meaning(const struct quota_pairs *pairs, const char *name) {
    const struct conf *pending = pairs->next;
    struct meaning found = {.limit = NULL};

    for (const struct conf_limit *limit = pending->limit; limit < pending->limit + pending->limits;
         limit++) {
        if (!is_named(limit, name)) {
            continue;
        }

        const struct conf_limit *before = quota_pairs_before(pairs, limit);
        const struct conf_limit *namesake =
            section_find(pairs->current, pairs->current->limits, limit);
        found.is_unclear |= namesake != NULL && namesake != before;
        if (before != NULL) {
            found.is_unclear |= found.limit != NULL && !section_is_same(found.limit, before);
            found.limit = before;
        }
    }
    return found;
}

static int translate(const char *program, const struct quota_pairs *pairs, const char **name,
                     char buffer[SLOTSHARE_BINDING_MAX + 1]) {
    const struct meaning meaning = find_meaning(pairs, *name);
    const struct conf_limit *former = meaning.limit;
    char header[CONF_SECTION_TEXT];

    if (meaning.is_unclear) {
        print_line(stderr,
                   "%s: nothing has changed, because [limit \"%s\"] has other quotas in the new "
                   "file than now. 'slotshare status' says what that file waits for",
                   program, *name);
        return EX_CONFIG;
    }
    if (former == NULL || is_named(former, *name)) {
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
