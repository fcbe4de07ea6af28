/* SPDX-License-Identifier: MIT */
/* Count the queued recipients of senders: see senders.h. Until a listing shows what else a sender
 * has, each of its unknown recipients stands for one that waits, so that it raises no alarm yet. */
#include "tools/adapters/postfix/watcher/queue/senders.h"

#include <stdio.h>
#include <string.h>

#include "base/time_units.h"
#include "conf/base/address_name.h"
#include "shm/monitor/mail/sender_tally.h"
#include "shm/util/json_fields.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/queue/table.h"

enum { ENTRIES_MAX = 50000 }; /* in each table */

/* The keys of an envelope sender in `listed`, which differ from those of senders. */
struct origin {
    uint64_t address, domain;
};

/* A sender with unknown recipients, while it may have mail in the queue. */
struct suspect {
    struct keyed keyed;
    char sender[SENDER_BYTES];
    struct origin
        origin;   /* with the domain that over half of its bounces had, or else a late one */
    int64_t lead; /* of that domain in the vote */
    bool has_many_addresses;
    int64_t listed;   /* its recipients in the last listing */
    int64_t fresh;    /* its unknown recipients since then */
    int64_t fresh_at; /* when the first of those came */
};
static struct table suspects;
static bool needs_listing;

/* The recipients of a sender, or of an origin, in the present listing. */
struct listed {
    struct keyed keyed;
    int64_t recipients;
};
static struct table listed;
static struct origin current; /* of the message that is being listed */

static struct origin origin_of(const char *envelope) {
    const char *at = strrchr(envelope, '@');
    const uint64_t domain = table_key(0, at != NULL ? at : "@");

    return (struct origin){.address = table_key(domain, envelope), .domain = domain};
}

static void *find_or_add_if_room(struct table *table, uint64_t key, size_t size) {
    return table_count(table) < ENTRIES_MAX ? table_find_or_add(table, key, size)
                                            : table_find(table, key);
}

/* The other hosts can have the rest of the evidence. */
static bool awaits_listing(const struct suspect *suspect) {
    return suspect->fresh >= UNKNOWN_RECIPIENTS_MIN / 4;
}

static void tell_tally(const struct suspect *suspect) {
    sender_tally_set_waiting(suspect->sender, suspect->listed + suspect->fresh, now / MS_PER_S);
}

/* The majority vote of Boyer and Moore. A spammer also forges the addresses of other customers, and
 * would hide behind their queued mail if only the last address counted. */
static void vote_for_origin(struct suspect *suspect, struct origin origin, int64_t recipients) {
    suspect->has_many_addresses |=
        suspect->origin.address != 0 && suspect->origin.address != origin.address;

    suspect->lead += origin.domain == suspect->origin.domain ? recipients : -recipients;
    if (suspect->lead < 0) {
        suspect->origin = origin;
        suspect->lead = -suspect->lead;
    }
}

void senders_note_unknown(const char *sender, const char *envelope, unsigned recipients) {
    struct suspect *suspect = find_or_add_if_room(&suspects, table_key(0, sender), sizeof *suspect);
    if (suspect == NULL) {
        return;
    }

    if (suspect->fresh == 0) {
        (void)snprintf(suspect->sender, sizeof suspect->sender, "%s", sender);
        suspect->fresh_at = now;
    }

    vote_for_origin(suspect, origin_of(envelope[0] != '\0' ? envelope : sender), recipients);
    suspect->fresh += recipients;
    needs_listing |= awaits_listing(suspect);
    tell_tally(suspect);
}

bool senders_need_listing(void) {
    return needs_listing;
}

/* ---- a listing ---- */

static void add_listed(uint64_t key, int64_t recipients) {
    struct listed *entry = find_or_add_if_room(&listed, key, sizeof *entry);
    if (entry != NULL) {
        entry->recipients += recipients;
    }
}

static int64_t count_listed(uint64_t key) {
    const struct listed *entry = table_find(&listed, key);
    return entry != NULL ? entry->recipients : 0;
}

static void add_to_current_origin(int64_t recipients) {
    add_listed(current.address, recipients);
    add_listed(current.domain, recipients);
}

void senders_note_message(const struct listed_message *message) {
    char envelope[SLOTSHARE_SENDER_MAX + 1];

    address_name(field_text(message->line, "sender"), envelope);
    current = origin_of(envelope);
    add_to_current_origin((int64_t)json_array_size(json_object_get(message->line, "recipients")));
}

void senders_note_deferral(const struct deferral *deferral) {
    if (deferral->sender[0] != '\0') {
        add_to_current_origin(-(int64_t)deferral->recipients);
        add_listed(table_key(0, deferral->sender), deferral->recipients);
    }
}

static void update_suspects(int64_t began_at) {
    needs_listing = false;
    TABLE_FOREACH(struct suspect, suspect, &suspects) {
        const uint64_t origin =
            suspect->has_many_addresses ? suspect->origin.domain : suspect->origin.address;
        suspect->listed = count_listed(suspect->keyed.key) + count_listed(origin);
        if (suspect->fresh_at < began_at) {
            suspect->fresh = 0;
        }
        needs_listing |= awaits_listing(suspect);

        tell_tally(suspect);
        if (suspect->listed + suspect->fresh == 0) {
            table_delete(&suspects, suspect);
        }
    }
}

void senders_end_listing(bool succeeded, int64_t began_at) {
    if (succeeded) {
        update_suspects(began_at);
    }
    table_clear(&listed);
}
