/* SPDX-License-Identifier: MIT */
/* TCP connections as the kernel and the receivers see them, and Postfix's connection cache. A
 * receiver counts a connection until it has closed its own end. */
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/macros.h"
#include "tests/adapters/postfix/watcher/day.h"

enum { WIRES_MAX = 256, CACHE_MS = 2000 };

static struct wire wires[WIRES_MAX]; /* port 0: free */
static struct wire *end = wires;

/* The last attempt that has failed. The next address inherits its slot, even if a reload has
 * lowered the limit since. */
static struct {
    int64_t at;
    int open; /* the connections to its host, including itself */
} failed[HOSTS];

int wire_new_port(void) {
    static int last;
    last = last % UINT16_MAX + 1;
    return last;
}

static struct wire *find_wire(int port) {
    struct wire *wire = wires;
    while (wire < end && wire->port != port) {
        wire++;
    }
    return wire;
}

struct wire *wire_open(int port, enum host_id host) {
    struct wire *wire = find_wire(0);
    NEED(wire < wires + WIRES_MAX);
    end = MAX(end, wire + 1);

    *wire =
        (struct wire){.port = port, .host = host, .state = TCP_SYN_SENT, .ours = -1, .theirs = -1};
    if (failed[host].at != day_ms || wires_open_to(host) > failed[host].open) {
        check_new_connection(host);
    }
    return wire;
}

int wire_socket(struct wire *wire) {
    if (wire->ours < 0) {
        int pair[2];
        NEED(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair) == 0);
        wire->ours = pair[0];
        wire->theirs = pair[1];
    }
    return wire->ours;
}

static void begin_closing(struct wire *wire) {
    wire->state = TCP_FIN_WAIT2;
    wire->closes_at = day_ms + pick(1, 600);
}

void wire_close(struct wire *wire) {
    wire->cached_until = 0;
    if (wire->state == TCP_SYN_SENT) {
        failed[wire->host].at = day_ms;
        failed[wire->host].open = wires_open_to(wire->host);
        wire->port = 0;
    } else if (wire->ours < 0) {
        begin_closing(wire);
    } else { /* the receiver notices this only if the watcher has no copy */
        close(wire->ours);
        wire->ours = -1;
    }
}

void wire_put_in_cache(struct wire *wire, enum domain_id domain) {
    wire->domain = domain;
    wire->cached_until = day_ms + CACHE_MS;
}

struct wire *wire_take_from_cache(enum domain_id domain) {
    struct wire *found = NULL;
    for (struct wire *wire = wires; wire < end; wire++) {
        if (wire->cached_until != 0 &&
            (wire->domain == domain ||
             (found == NULL && wire->host == domains[domain].first_host))) {
            found = wire;
        }
    }

    if (found != NULL) {
        found->cached_until = 0;
    }
    return found;
}

int wire_state(int port) {
    const struct wire *wire = find_wire(port);
    return port != 0 && wire < end ? wire->state : TCP_TIME_WAIT;
}

int wires_open_to(enum host_id host) {
    int count = 0;
    for (const struct wire *wire = wires; wire < end; wire++) {
        count += wire->port != 0 && wire->host == host && wire->state != TCP_TIME_WAIT;
    }
    return count;
}

static void step_wire(struct wire *wire) {
    char quit[16];
    if (wire->cached_until != 0 && day_ms >= wire->cached_until) {
        wire_close(wire);
    }
    if (wire->state == TCP_ESTABLISHED && wire->theirs >= 0 &&
        recv(wire->theirs, quit, sizeof quit, 0) >= 0) {
        begin_closing(wire);
    }

    if (wire->state == TCP_FIN_WAIT2 && day_ms >= wire->closes_at) {
        trace("%s closes %d", host_names[wire->host], wire->port);
        wire->state = TCP_TIME_WAIT;
        close(wire->theirs);
    }
    if (wire->state == TCP_TIME_WAIT && wire->ours < 0) {
        wire->port = 0;
    }
}

void wires_step(void) {
    for (struct wire *wire = wires; wire < end; wire++) {
        if (wire->port != 0) {
            step_wire(wire);
        }
    }
}
