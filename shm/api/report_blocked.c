/* SPDX-License-Identifier: MIT */
/*
 * Keep the segment's table of receivers that block this host. It has BLOCKED rows (struct
 * blocked in layout.h), one for each receiver. Rows are copied in and out whole, without a lock,
 * so each reader must expect a torn row.
 *
 * The layout of a row is fixed, so two further values are packed into its texts:
 *
 *   name   the receiver's name, a NUL, and then more of the reply than `reply` has room for
 *   reply  the beginning of the reply. Its last byte, SOURCE_BYTE, is no NUL but a hash of the
 *          binding and address that were blocked, so each reader must limit the length
 */
#include "shm/api/report_blocked.h"

#include <slotshare/stat.h>
#include <stdio.h>
#include <string.h>

#include "conf/backoff/policy.h"
#include "conf/base/hash.h"
#include "conf/base/name.h"
#include "conf/base/sender.h"
#include "shm/api/handle.h"
#include "shm/segment/atomic_copy.h"

enum {
    FORGET_MS = 24 * 60 * 60 * 1000, /* a row without a new reply for so long is forgotten */
    SOURCE_BYTE = CONF_REPLY_MAX,    /* the index in a row's reply of the result of hash_source() */
};

/* Hash the binding and address of a connection, because a receiver can block one address of this
 * host and accept the others. A row has room for only 8 bits of the hash. If two sources have the
 * same, mail that is accepted from one also ends the report about the other. */
static char hash_source(const struct slotshare_connection *connection) {
    const struct identity from =
        identity_split(connection->binding != NULL ? connection->binding : "");
    return (char)(3 * hash_name(from.binding, strlen(from.binding)) +
                  hash_name(from.address, strlen(from.address)));
}

/* Return whether a row is about the binding and address of this connection. */
static bool row_has_source(const struct blocked *row,
                           const struct slotshare_connection *connection) {
    return row->reply[SOURCE_BYTE] == hash_source(connection);
}

/* Add a reply and its source to a row that has its name already, and store that row in *target. */
static void pack_and_store_row(struct blocked_words *target, struct blocked *row,
                               const struct slotshare_connection *connection, const char *reply,
                               uint64_t now) {
    back_off_sanitize_reply(row->reply, reply);

    /* The name of a blocklist is often late in the reply, so continue it after the name's NUL.
     * Sanitizing replaces bytes one for one and drops blanks at the end, so the length of the first
     * part is also an offset into `reply`. */
    char rest_of_reply[sizeof row->reply] = "";
    const size_t name_size = strnlen(row->name, sizeof row->name - 1) + 1;
    if (strlen(reply) > CONF_REPLY_MAX) {
        back_off_sanitize_reply(rest_of_reply, reply + strlen(row->reply));
    }
    (void)snprintf(row->name + name_size, sizeof row->name - name_size, "%s", rest_of_reply);

    row->reply[SOURCE_BYTE] = hash_source(connection);
    row->last = now;
    row->replies++;
    atomic_copy_store(target->word, row, sizeof *row);
}

/* Copy the receiver's name out of a row, and join the two parts of its reply. Each length is
 * limited, because the row may be torn. *stat must have zeros in both texts. */
static void unpack_name_and_reply(const struct blocked *row, struct slotshare_blocked_stat *stat) {
    const size_t name_length = strnlen(row->name, sizeof row->name - 1);
    memcpy(stat->receiver, row->name, name_length);

    const char *rest_of_reply = row->name + name_length + 1;
    const int rest_max = (int)(sizeof row->name - name_length - 1);
    (void)snprintf(stat->reply, sizeof stat->reply, "%.*s%.*s", CONF_REPLY_MAX, row->reply,
                   rest_max, rest_of_reply);

    text_sanitize_ascii(stat->receiver);
    text_sanitize_ascii(stat->reply);
}

/* Return whether `candidate` is a better row for a receiver than `best`: it is the receiver's own,
 * or its last reply is older. */
static bool is_better_row(const struct blocked *candidate, const struct blocked *best,
                          uint64_t key) {
    return candidate->key == key || candidate->last < best->last;
}

void blocking_receiver_record(const struct segment *segment,
                              const struct slotshare_connection *connection, const char *reply) {
    struct blocked_words *rows = segment_blocking_receivers(segment);
    struct blocked_words *target = NULL;
    struct blocked row = {0}; /* a copy of *target */
    _Static_assert(sizeof row.name == NAME_RECEIVER_SIZE, "a row has the whole name");
    char name[NAME_RECEIVER_SIZE] = "";

    name_of_receiver(connection->host, connection->domain, name);
    const uint64_t key = hash_name(name, strlen(name)) | 1; /* a free row has 0 */
    const uint64_t now = clock_boot();

    /* Choose the best row. The search ends at the receiver's own. */
    for (int i = 0; i < BLOCKED && row.key != key; i++) {
        struct blocked candidate;
        atomic_copy_load(&candidate, rows[i].word, sizeof candidate);
        if (target == NULL || is_better_row(&candidate, &row, key)) {
            target = &rows[i];
            row = candidate;
        }
    }

    /* Begin a new row, unless this receiver has blocked recently. */
    if (row.key != key || now - row.last > FORGET_MS) {
        row = (struct blocked){.key = key, .since = now};
        memcpy(row.name, name, sizeof name);
    }

    pack_and_store_row(target, &row, connection, reply, now);
}

/* Return whether mail that the receiver `accepting` has taken shows that the receiver `blocking`
 * no longer blocks. Refused mail tries every MX host, and accepted mail only one. So
 * mx1.example.net speaks for all hosts under example.net. */
static bool speaks_for(const char *accepting, const char *blocking) {
    const char *parent = strchr(accepting, '.');
    if (parent == NULL || strchr(parent + 1, '.') == NULL) {
        return strcmp(accepting, blocking) == 0;
    }

    const char *found = strstr(blocking, parent);
    return found != NULL && strcmp(found, parent) == 0;
}

int blocking_receiver_forget(const struct segment *segment,
                             const struct slotshare_connection *connection) {
    if (connection == NULL) {
        return SLOTSHARE_EINVAL;
    }
    if (segment->read_only) {
        return SLOTSHARE_EREADONLY;
    }

    char name[NAME_RECEIVER_SIZE];
    name_of_receiver(connection->host, connection->domain, name);

    struct blocked_words *rows = segment_blocking_receivers(segment);
    for (int i = 0; i < BLOCKED; i++) {
        struct blocked row;
        atomic_copy_load(&row, rows[i].word, sizeof row);
        row.name[sizeof row.name - 1] = '\0'; /* a torn row may lack its NUL */

        if (row.key != 0 && speaks_for(name, row.name) && row_has_source(&row, connection)) {
            atomic_copy_store(rows[i].word, &(struct blocked){0}, sizeof row);
        }
    }

    /* slotshare_report_for() returns this, because accepted mail is no complaint. */
    return SLOTSHARE_REPLY_OTHER;
}

int slotshare_stat_blocked(slotshare *handle, slotshare_blocked_visitor visit, void *arg) {
    if (handle == NULL || visit == NULL) {
        return SLOTSHARE_EINVAL;
    }

    const uint64_t now = clock_boot();
    for (int i = 0; i < BLOCKED; i++) {
        struct blocked row;
        atomic_copy_load(&row, segment_blocking_receivers(&handle->segment)[i].word, sizeof row);
        const bool is_torn = row.last > now || row.since > row.last;
        if (row.key == 0 || is_torn || now - row.last > FORGET_MS) {
            continue;
        }

        struct slotshare_blocked_stat stat = {
            .age_ms = now - row.since, .last_ms = now - row.last, .replies = row.replies};
        unpack_name_and_reply(&row, &stat);

        if (visit(&stat, arg)) {
            break;
        }
    }
    return SLOTSHARE_OK;
}
