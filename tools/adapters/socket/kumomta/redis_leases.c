/* SPDX-License-Identifier: MIT */
/*
 * Answer KumoMTA's requests about leases, and forget the leases and names that are over. KumoMTA
 * acquires a lease before it connects, extends it before each message, and releases it at the end.
 * It chooses the lease's name and id. A lease with a name of slotshare holds slots, and a refused
 * extension ends its connection.
 *
 * redis_protocol.c has checked the number of words of each request.
 */
#include "tools/adapters/socket/kumomta/redis_leases.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "shm/system/clock.h"
#include "tools/adapters/lib/key_value.h"
#include "tools/adapters/socket/kumomta/redis_names.h"
#include "tools/adapters/socket/kumomta/redis_pending_lease.h"
#include "tools/adapters/socket/kumomta/redis_ready_queue.h"
#include "tools/adapters/socket/kumomta/redis_reply.h"

#define UNIX_TIME_MAX_S 1e12
#define LEASE_LIMIT_MAX 1e18

/* ---- names ---- */

/* Does an entry without leases still hold something that must be remembered? */
static bool entry_has_state(const struct name_entry *entry) {
    if (entry->refilled_at > (double)service_clock() || entry->shared_until > service_clock()) {
        return true;
    }
    if (entry->site != NULL) {
        return true;
    }
    return entry->quiet_until > service_clock() || entry->slow_until > service_clock();
}

static void sweep_hash_chain(struct service *service, struct name_entry **link) {
    while (*link != NULL) {
        struct name_entry *entry = *link;
        ready_queue_expire_old_entries(service, entry);
        const unsigned lease_count = lease_sweep(service, &entry->leases);

        if (lease_count > 0 || entry_has_state(entry)) {
            link = &entry->next;
        } else {
            *link = entry->next;
            service->kumomta->name_entry_count--;
            free(entry);
        }
    }
}

void redis_sweep_leases_and_names(struct service *service) {
    for (struct name_entry **chain = service->kumomta->names;
         chain < service->kumomta->names + NAME_HASHES; chain++) {
        sweep_hash_chain(service, chain);
    }
}

/* ---- leases ---- */

/* Answer EVALSHA SCRIPT KEY_COUNT NAME NOW EXPIRES LIMIT ID: give a lease if there are fewer than
 * LIMIT. The script differs between versions of KumoMTA, but its arguments do not. */
void answer_lease_acquisition(struct service *service, struct client *client, char **word) {
    enum { KEY_COUNT = 2, NAME = 3, NOW = 4, EXPIRES = 5, LIMIT = 6, ID = 7 };
    const char *name = word[NAME];
    const char *id = word[ID];
    double start = 0;
    double expires = 0;
    double limit = 0;

    const bool has_valid_names = strcmp(word[KEY_COUNT], "1") == 0 &&
                                 strlen(id) == LEASE_ID_BYTES - 1 &&
                                 strlen(name) <= NAME_LENGTH_MAX;
    if (!has_valid_names || !key_value_parse_number(word[NOW], 0, UNIX_TIME_MAX_S, &start) ||
        !key_value_parse_number(word[EXPIRES], 0, UNIX_TIME_MAX_S, &expires) ||
        !key_value_parse_number(word[LIMIT], 0, LEASE_LIMIT_MAX, &limit)) {
        redis_append_error(client, "not a lease of KumoMTA");
        return;
    }

    struct lease_name parts;
    const int64_t duration_ms = (int64_t)((expires - start) * 1000);
    const enum name_kind kind = kumomta_parse_lease_name(&parts, name);
    struct name_entry *entry = *names_find_link(service, name);
    if (kind == NAME_INVALID) {
        static const char advice[] = "write the name as: slotshare binding=B domain=D host=SITE";
        names_log_why_mail_waits(service, name, advice);
        redis_append_error(client, advice);
        return;
    }

    /* The sweep returns how many leases are left. */
    const bool is_at_limit = entry != NULL && lease_sweep(service, &entry->leases) >= limit;
    if (is_at_limit || (kind == NAME_SLOT && service->kumomta->end_at != 0)) {
        redis_append_lease_refusal(client);
    } else if (kind == NAME_SLOT) {
        pending_lease_acquire(service, client, name, id, duration_ms);
    } else {
        pending_lease_grant(service, client, name, id, duration_ms, &(struct site_slots){0});
    }
}

/* Its slots, if it has any, must be from the segment that is open now. */
static bool is_valid_lease_with_id(const struct service *service, const struct lease *lease,
                                   const char *id) {
    if (lease_is_over(lease) || strcmp(lease->id, id) != 0) {
        return false;
    }
    return lease->segment == 0 || lease->segment == service->segment.generation;
}

/* Sweep the leases of a name, and return that with this id if it is still valid. NULL: none. */
static struct lease *sweep_and_find_lease(struct service *service, const char *name,
                                          const char *id) {
    struct name_entry *entry = *names_find_link(service, name);
    if (entry == NULL || id[0] == '\0') {
        return NULL;
    }

    (void)lease_sweep(service, &entry->leases);
    struct lease *lease = entry->leases;
    while (lease != NULL && !is_valid_lease_with_id(service, lease, id)) {
        lease = lease->next;
    }
    return lease;
}

/* Shorten the turn of a lease whose slot is in excess and must be released by a deadline, and note
 * that the slots of its name move between nodes. The turn may use a third of the time that is left,
 * so that the connection's last message ends before the deadline.
 * @param deadline  in ms of CLOCK_BOOTTIME */
static void shorten_turn(struct name_entry *entry, struct kumomta_lease *lease, uint64_t deadline,
                         int64_t now) {
    enum { SHARED_MS = 60000, TURN_DIVISOR = 3 };
    const int64_t left_ms = (int64_t)deadline - clock_read_ms(CLOCK_BOOTTIME);
    const int64_t latest = now + left_ms / TURN_DIVISOR;

    lease->turn_until = MIN(latest, lease->turn_until);
    entry->shared_until = now + SHARED_MS;
}

/* Update the turn of a lease, and return whether its connection must end: because this program
 * ends, or because more slots are in use than this node may have.
 *
 * A node that begins to send gets a slot at once. But a slot that moves back and forth between
 * nodes would spend its time on greetings. So while slots move, a new connection has a turn, during
 * which it may keep a slot that is in excess. */
static bool update_turn_and_check_excess(const struct service *service, struct name_entry *entry,
                                         struct lease *lease) {
    const int64_t now = service_clock();
    if (service->kumomta->end_at != 0 && lease->slots.count > 0) {
        return true;
    }

    for (unsigned i = 0; i < lease->slots.count; i++) {
        uint64_t deadline = UINT64_MAX;
        if (slotshare_excess(service->segment.handle, lease->slots.slot[i], &deadline) !=
            SLOTSHARE_EXCESS) {
            continue;
        }
        if (deadline == UINT64_MAX) {
            return true;
        }

        shorten_turn(entry, kumomta_lease_of(lease), deadline, now);
        if (now >= kumomta_lease_of(lease)->turn_until) {
            return true;
        }
    }
    return false;
}

/* Note that a connection of a lease is active. The lease must exist, so that its name has an entry.
 * @return its ready queue; NULL: there is none */
static const struct ready_queue *
record_queue_activity(struct service *service, const struct client *client, const char *name_text) {
    struct lease_name name;
    if (kumomta_parse_lease_name(&name, name_text) != NAME_SLOT) {
        return NULL;
    }

    const pid_t pid = client->pid;
    const struct name_entry *entry = *names_find_link(service, name_text);
    return ready_queue_find_and_update(service, pid, &name, entry->leases, SILENT_MS);
}

/* An extension shows that the ready queue is not halted. That helps to find the connections of its
 * released leases: see close_detect.h. */
static void note_extension_in_released_leases(const struct name_entry *entry) {
    for (struct lease *lease = entry->leases; lease != NULL; lease = lease->next) {
        if (lease_is_over(lease)) {
            candidates_on_lease_extension(&kumomta_lease_of(lease)->candidates, service_clock());
        }
    }
}

/* @param expires_s  in Unix time */
static void extend_lease(struct lease *lease, const double *expires_s) {
    struct kumomta_lease *kumomta_lease = kumomta_lease_of(lease);

    kumomta_lease->used_at = service_clock();
    lease->until =
        kumomta_lease->used_at + (int64_t)(*expires_s * 1000) - clock_read_ms(CLOCK_REALTIME);

    /* From now on, the lease can have a connection. */
    if (lease->segment != 0) {
        const bool must_search = lease->same_netns && lease->slots.limited;
        kumomta_lease->search = must_search ? CANDIDATES_LATER : CANDIDATES_FOUND;
    }
}

/* The words of a request ZADD. */
enum { ZADD_NAME = 1, ZADD_EXPIRES = 4, ZADD_ID = 5 };

/* Review a lease that the request ZADD in `word` has extended, and note the activity of its queue.
 * @return false: its connection must end */
static bool review_extended_lease(struct service *service, const struct client *client, char **word,
                                  struct name_entry *entry, struct lease *lease) {
    if (update_turn_and_check_excess(service, entry, lease)) {
        return false;
    }

    const struct ready_queue *queue = record_queue_activity(service, client, word[ZADD_NAME]);
    return ready_queue_is_covered_by_slots(queue, &lease->slots);
}

/* Answer ZADD NAME XX CH EXPIRES ID: extend a lease. KumoMTA does that before it connects, and
 * before each message. If it cannot, it ends the connection. */
void answer_lease_extension(struct service *service, struct client *client, char **word) {
    struct lease *lease = sweep_and_find_lease(service, word[ZADD_NAME], word[ZADD_ID]);
    double expires_s = 0;
    if (!key_value_parse_number(word[ZADD_EXPIRES], 0, UNIX_TIME_MAX_S, &expires_s)) {
        redis_append_error(client, "not a time");
        return;
    }

    struct name_entry *entry = *names_find_link(service, word[ZADD_NAME]);
    if (lease != NULL) {
        note_extension_in_released_leases(entry);
        extend_lease(lease, &expires_s);
    }
    const bool may_continue =
        lease != NULL && review_extended_lease(service, client, word, entry, lease);
    redis_append_number(client, may_continue ? 1 : 0);
}

/* Answer ZREM NAME ID: release a lease. KumoMTA does that just after it has closed the connection,
 * or before it sends QUIT. So look at the connections before the answer. */
void answer_lease_release(struct service *service, struct client *client, char **word) {
    enum { NAME = 1, ID = 2 };
    struct lease *lease = sweep_and_find_lease(service, word[NAME], word[ID]);
    if (lease != NULL) {
        (void)record_queue_activity(service, client, word[NAME]);
        lease_end(service, lease);
        service->kumomta->outgoing_table.at = 0; /* read them again, even in the same millisecond */

        struct name_entry *entry = *names_find_link(service, word[NAME]);
        (void)lease_sweep(service, &entry->leases);
    }
    redis_append_number(client, lease != NULL);
}
