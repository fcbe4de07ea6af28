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
#include <sys/stat.h>
#include <unistd.h>

#include "tools/slotshare-gate/flow.h"

static const struct header {
    char magic[8];
    uint32_t version, row_size;
} header = {"slotflow", 2, sizeof(struct flow_state)};

static int file = -1;
static bool is_used[FLOWS_MAX];
static uint32_t first_free; /* no row before it is free */

static off_t file_offset_of_row(uint32_t row) {
    return (off_t)(sizeof header + (row - 1) * sizeof(struct flow_state));
}

static bool stored_flow_is_valid(const struct flow_state *state) {
    const int family = state->tuple.to.any.sa_family;
    return (family == AF_INET || family == AF_INET6) && state->tuple.from.any.sa_family == family &&
           state->outer.any.sa_family == family && state->stage > FLOW_WAITING &&
           state->stage < FLOW_GONE && state->claim <= CLAIM_NEEDLESS &&
           state->binding[sizeof state->binding - 1] == '\0' &&
           state->domain[NAME_BYTES - 1] == '\0' && state->host[NAME_BYTES - 1] == '\0';
}

/* @return false: the file is of another version, or new */
static bool read_stored_flows(int fd, void (*take)(const struct flow_state *state, uint32_t row)) {
    struct header found;
    struct flow_state state;
    if (pread(fd, &found, sizeof found, 0) != sizeof found ||
        memcmp(&found, &header, sizeof header) != 0) {
        return false;
    }
    for (uint32_t row = 1; row <= FLOWS_MAX &&
                           pread(fd, &state, sizeof state, file_offset_of_row(row)) == sizeof state;
         row++) {
        if (stored_flow_is_valid(&state)) {
            is_used[row - 1] = true;
            take(&state, row);
        }
    }
    return true;
}

bool flow_store_open(void (*take)(const struct flow_state *state, uint32_t row)) {
    file = gate_open_file("flows", S_IRUSR | S_IWUSR);
    if (file >= 0 && !read_stored_flows(file, take) &&
        (ftruncate(file, 0) != 0 || pwrite(file, &header, sizeof header, 0) != sizeof header)) {
        service_log("cannot store the list of connections next to the segment: %s",
                    strerror(errno));
        return false;
    }
    return file >= 0;
}

void flow_store_read(void (*take)(const struct flow_state *state, uint32_t row)) {
    char path[PATH_MAX];
    gate_file_path("flows", path);
    const int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd >= 0) {
        (void)read_stored_flows(fd, take);
        (void)close(fd);
    }
}

void flow_store_write(struct flow *flow) {
    static bool has_failed;
    if (flow->row == 0) { /* there are at most FLOWS_MAX flows, so a row is free */
        while (is_used[first_free]) {
            first_free++;
        }
        is_used[first_free] = true;
        flow->row = first_free + 1;
    }
    const bool fails = pwrite(file, &flow->state, sizeof flow->state,
                              file_offset_of_row(flow->row)) != sizeof flow->state;
    if (fails && !has_failed) {
        service_log("cannot store a connection next to the segment, so a restart of the gate can "
                    "exceed a limit; free some space in that directory");
    }
    has_failed = fails;
    flow->is_dirty = fails;
}

void flow_store_erase(uint32_t row) {
    const sa_family_t none = AF_UNSPEC; /* a row begins with a family */
    if (row != 0) {
        (void)!pwrite(file, &none, sizeof none, file_offset_of_row(row));
        is_used[row - 1] = false;
        first_free = row - 1 < first_free ? row - 1 : first_free;
    }
}
