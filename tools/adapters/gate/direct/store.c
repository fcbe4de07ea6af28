/* SPDX-License-Identifier: MIT */
/* Store the gate's open connections, so that a restarted gate can continue with them. The file
 * NAME.flows, next to the segment, has a header and one row for each admitted flow. A flow is
 * written before its SYN passes, so a gate that is killed at any moment leaves all its connections
 * there. Sequence numbers and times can be a second behind.
 *
 * A file of another version counts as empty. The next gate then finds the connections by their
 * conntrack labels, and acquires new slots for them. */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <string.h>
#include <unistd.h>

#include "base/macros.h"
#include "tools/adapters/gate/direct/wire.h"

/* A row of version 2. The fields mean the same as in struct flow and struct wire. Flags are bytes,
 * because a bool from a file can have an invalid value. */
struct stored_flow {
    struct tuple tuple;
    union address outer;
    struct route route;
    uint16_t zone;
    uint32_t isn, sent, acked, received;
    uint8_t stage, claim;
    uint8_t is_local, has_numbers, is_answered, is_opaque, in_message, is_fin_acked;
    int32_t slot_owner;
    int64_t active_at;
    uint64_t borrowed_counter;
    slotshare_slot slot;
    char binding[SLOTSHARE_BINDING_MAX + 1];
    char domain[NAME_BYTES], host[NAME_BYTES];
    uint8_t owes_message, is_paid;
};

static const struct header {
    char magic[8];
    uint32_t version, row_size;
} header = {.magic = {'s', 'l', 'o', 't', 'f', 'l', 'o', 'w'},
            .version = 2,
            .row_size = sizeof(struct stored_flow)};

static int store_fd = -1;
static bool is_used[FLOWS_MAX];
static uint32_t first_free; /* an index into `is_used`; no row before it is free */

/* Rows are numbered from 1, so that 0 can mean none. `is_used` is indexed from 0. */
enum { NO_ROW = 0 };

static uint32_t index_of_row(uint32_t row) {
    return row - 1;
}

static uint32_t row_of_index(uint32_t index) {
    return index + 1;
}

static off_t file_offset_of_row(uint32_t row) {
    return (off_t)(sizeof header + index_of_row(row) * sizeof(struct stored_flow));
}

static bool stored_flow_is_valid(const struct stored_flow *stored) {
    const int family = stored->tuple.to.any.sa_family;
    if (family != AF_INET && family != AF_INET6) {
        return false;
    }
    if (stored->tuple.from.any.sa_family != family || stored->outer.any.sa_family != family) {
        return false;
    }

    const bool is_admitted = stored->stage > FLOW_WAITING && stored->stage <= FLOW_CUT;
    if (!is_admitted || stored->claim > CLAIM_NEEDLESS) {
        return false;
    }

    return stored->binding[sizeof stored->binding - 1] == '\0' &&
           stored->domain[NAME_BYTES - 1] == '\0' && stored->host[NAME_BYTES - 1] == '\0';
}

static struct stored_flow flow_to_stored_row(const struct flow *flow) {
    const struct wire *wire = flow->wire;
    struct stored_flow stored = {.tuple = flow->path.tuple,
                                 .outer = flow->path.outer,
                                 .route = flow->path.route,
                                 .zone = flow->path.zone,
                                 .isn = wire->isn,
                                 .sent = wire->sent,
                                 .acked = wire->acked,
                                 .received = wire->received,
                                 .stage = (uint8_t)flow->stage,
                                 .claim = (uint8_t)flow->claim,
                                 .is_local = flow->path.is_local,
                                 .has_numbers = wire->has_numbers,
                                 .is_answered = wire->is_answered,
                                 .is_opaque = wire->talk == SMTP_UNKNOWN,
                                 .in_message = wire->talk == SMTP_IN_MAIL,
                                 .is_fin_acked = wire->forged == FORGED_FIN_ACKED,
                                 .slot_owner = flow->slot_owner,
                                 .active_at = flow->active_at,
                                 .borrowed_counter = flow->borrowed_counter,
                                 .slot = flow->slot,
                                 .owes_message = flow->payment == PAYMENT_OWED,
                                 .is_paid = flow->payment == PAYMENT_PAID};

    memcpy(stored.binding, flow->binding, sizeof stored.binding);
    memcpy(stored.domain, flow->names.domain, NAME_BYTES);
    memcpy(stored.host, flow->names.host, NAME_BYTES);
    return stored;
}

static struct path network_path_of_stored_flow(const struct stored_flow *stored) {
    return (struct path){.tuple = stored->tuple,
                         .outer = stored->outer,
                         .route = stored->route,
                         .zone = stored->zone,
                         .is_local = stored->is_local != 0};
}

static enum flow_payment payment_of_stored_flow(const struct stored_flow *stored) {
    if (stored->owes_message != 0) {
        return PAYMENT_OWED;
    }
    return stored->is_paid != 0 ? PAYMENT_PAID : PAYMENT_NONE;
}

/* @return NULL: another row has the same connection, or there is no memory */
static struct flow *restore_flow_from_row(const struct stored_flow *stored, uint32_t row) {
    if (wire_find_flow(&stored->tuple) != NULL) {
        return NULL;
    }

    struct flow *flow = wire_add_flow(
        &(struct flow){.stage = stored->stage, .path = network_path_of_stored_flow(stored)});
    if (flow == NULL) {
        return NULL;
    }

    struct wire *wire = flow->wire;
    *wire = (struct wire){.row = row,
                          .isn = stored->isn,
                          .sent = stored->sent,
                          .acked = stored->acked,
                          .received = stored->received,
                          .has_numbers = stored->has_numbers != 0,
                          .is_answered = stored->is_answered != 0,
                          .talk = stored->is_opaque ? SMTP_UNKNOWN : SMTP_IDLE,
                          .forged = stored->is_fin_acked ? FORGED_FIN_ACKED : FORGED_FIN};
    wire_guess_in_message(wire, stored->in_message != 0);

    flow->claim = stored->claim;
    flow->payment = payment_of_stored_flow(stored);
    flow->slot_owner = stored->slot_owner;
    flow->active_at = stored->active_at;
    flow->borrowed_counter = stored->borrowed_counter;
    flow->slot = stored->slot;

    memcpy(flow->binding, stored->binding, sizeof flow->binding);
    memcpy(flow->names.domain, stored->domain, NAME_BYTES);
    memcpy(flow->names.host, stored->host, NAME_BYTES);
    flow->is_named = true;
    return flow;
}

static bool has_current_header(int fd) {
    struct header found;
    return pread(fd, &found, sizeof found, 0) == sizeof found &&
           memcmp(&found, &header, sizeof header) == 0;
}

/* Read the next valid row after this one. @return its number, or NO_ROW */
static uint32_t read_next_row(int fd, uint32_t row, struct stored_flow *out) {
    for (;;) {
        row++;
        if (row > FLOWS_MAX) {
            return NO_ROW;
        }
        if (pread(fd, out, sizeof *out, file_offset_of_row(row)) != sizeof *out) {
            return NO_ROW;
        }
        if (stored_flow_is_valid(out)) {
            return row;
        }
    }
}

/* Leave only a header in the file. @return false, and errno */
static bool reset_file(void) {
    return ftruncate(store_fd, 0) == 0 &&
           pwrite(store_fd, &header, sizeof header, 0) == sizeof header;
}

bool flow_store_open(void (*take)(struct flow *flow)) {
    struct stored_flow stored;

    store_fd = gate_open_file("flows");
    if (store_fd >= 0 && !has_current_header(store_fd) && !reset_file()) {
        service_warn("cannot store the list of connections next to the segment: %s",
                     strerror(errno));
        return false;
    }

    uint32_t row = NO_ROW;
    for (;;) {
        row = read_next_row(store_fd, row, &stored);
        if (row == NO_ROW) {
            break;
        }

        struct flow *flow = restore_flow_from_row(&stored, row);
        is_used[index_of_row(row)] = true;
        if (flow != NULL) {
            take(flow);
        } else {
            flow_store_erase(row);
        }
    }
    return store_fd >= 0;
}

void flow_store_each_flow_with_slot(void (*take)(const struct path *path)) {
    char file_name[PATH_MAX];
    struct stored_flow stored;

    gate_file_path("flows", file_name);
    const int fd = open(file_name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (!has_current_header(fd)) {
        (void)close(fd);
        return;
    }

    uint32_t row = NO_ROW;
    for (;;) {
        row = read_next_row(fd, row, &stored);
        if (row == NO_ROW) {
            break;
        }

        const struct path path = network_path_of_stored_flow(&stored);
        if (stored.claim == CLAIM_HELD) {
            take(&path);
        }
    }
    (void)close(fd);
}

/* There are at most FLOWS_MAX flows, so a row is always free. */
static uint32_t allocate_row(void) {
    while (is_used[first_free]) {
        first_free++;
    }
    is_used[first_free] = true;
    return row_of_index(first_free);
}

void flow_store_write(struct flow *flow) {
    static bool has_failed;
    const struct stored_flow stored = flow_to_stored_row(flow);

    if (flow->wire->row == NO_ROW) {
        flow->wire->row = allocate_row();
    }

    const bool write_failed = pwrite(store_fd, &stored, sizeof stored,
                                     file_offset_of_row(flow->wire->row)) != sizeof stored;
    if (write_failed && !has_failed) {
        service_warn("cannot store a connection next to the segment, so a restart of the gate can "
                     "exceed a limit; free some space in that directory");
    }
    has_failed = write_failed;
    flow->is_dirty = write_failed;
}

void flow_store_erase(uint32_t row) {
    /* A row begins with an address family, so this value makes it invalid. */
    const sa_family_t none = AF_UNSPEC;

    if (row == NO_ROW) {
        return;
    }

    (void)!pwrite(store_fd, &none, sizeof none, file_offset_of_row(row));
    is_used[index_of_row(row)] = false;
    const uint32_t index = index_of_row(row);
    first_free = MIN(index, first_free);
}
