/* SPDX-License-Identifier: MIT */
/* The entry points of the gate's direct mode (wire.h): its start and stop, and the dispatch of
 * packets. Netfilter delivers packets in two ways:
 *   the queue  The packet waits for the gate's verdict. These are SYNs (syn.c), and the packets of
 *              connections that the gate inspects (inspection.c) or closes (ending.c).
 *   the log    The gate gets a copy, and the packet goes on. These are SYNs before NAT (syn.c), and
 *              the FINs, resets and some data of admitted connections (watch.c).
 *
 * Connections outlive the gate. So a new gate restores the flows of the previous one from a file
 * (store.c), takes over their slots, and adopts any other connections that conntrack shows. Then
 * a self-test checks that the kernel delivers packets. */
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "tools/adapters/gate/direct/wire.h"
#include "tools/adapters/gate/netfilter/packet_log.h"

static int log_fd = -1;
static int queue_fd = -1;

/* ---- the self-test ---- */

/* The gate connects to an address in 127/8 for which it has a rule, and refuses itself. That uses
 * the labels, the log, the queue, conntrack and the raw socket, and no packet leaves the host. */
static struct {
    bool is_logged, is_queued; /* where the test's SYN has arrived */
    int error;                 /* the errno if the refusal could not be sent; else 0 */
} self_test;

static bool is_self_test_packet(const struct packet *packet) {
    return packet->tuple.to.any.sa_family == AF_INET && ip_is_loopback(&packet->tuple.to.any);
}

static void answer_self_test_packet(struct queued *queued) {
    const struct tuple *tuple = &queued->packet.tuple;
    const struct flow flow =
        flow_init_for_network_path(&(struct path){.tuple = *tuple, .outer = tuple->from});

    packet_queue_drop(&queued->ticket);
    self_test.is_queued = true;

    const bool is_refused =
        ending_refuse_syn(&flow, queued->packet.seq, "this address is for the gate's self-test");
    self_test.error = is_refused ? 0 : errno;
}

/* ---- packets ---- */

/* Find the flow of a packet, and set `is_reply` if the packet is the receiver's. Return NULL if
 * there is no flow, or if it still waits for a slot. */
static struct flow *find_admitted_flow(const struct packet *packet, bool *is_reply) {
    const struct tuple reverse = tuple_reverse(&packet->tuple);
    struct flow *flow = wire_find_flow(&packet->tuple);

    *is_reply = flow == NULL;
    if (flow == NULL) {
        flow = wire_find_flow(&reverse);
    }

    if (flow == NULL || flow->stage == FLOW_WAITING) {
        return NULL;
    }
    return flow;
}

static void warn_of_untracked_packet(const struct packet *packet) {
    enum { QUIET_MS = 60000 };
    static int64_t quiet_until;
    char address[INET6_ADDRSTRLEN];

    status_note_untracked_syn();
    if (clock_ms() >= quiet_until) {
        quiet_until = clock_ms() + QUIET_MS;
        ip_format_address(packet->tuple.to.any.sa_family, ip_bytes(&packet->tuple.to.any), address);
        service_log("a connection to %s is dropped, because conntrack does not follow it; remove "
                    "the firewall's `notrack` rule for it, or name it in --except-to",
                    address);
    }
}

static void on_logged_packet(uint8_t *bytes, size_t size, const char *prefix) {
    struct packet packet;
    bool is_reply;

    if (!packet_parse(bytes, size, &packet)) {
        return;
    }

    if (strcmp(prefix, LOG_UNTRACKED) == 0) {
        warn_of_untracked_packet(&packet);
    } else if (strncmp(prefix, LOG_ZONE, strlen(LOG_ZONE)) == 0) {
        syn_note_conntrack_zone(&packet, (uint16_t)strtoul(prefix + strlen(LOG_ZONE), NULL, 10));
    } else if ((packet.flags & (FLAG_SYN | FLAG_ACK)) == FLAG_SYN) {
        if (!self_test.is_logged && is_self_test_packet(&packet)) {
            self_test.is_logged = true;
        }
        syn_record_source_before_nat(&packet);
    } else {
        struct flow *flow = find_admitted_flow(&packet, &is_reply);
        if (flow != NULL) {
            watch_track_packet(flow, &packet, is_reply);
        }
    }
}

static void read_logged_packets(struct watcher *self, uint32_t events) {
    (void)self;
    (void)events;
    packet_log_read(log_fd, on_logged_packet);
}

/* Handle a queued packet other than a SYN. It gets its verdict, or inspection.c holds it. */
static void inspect_packet(struct queued *queued) {
    bool is_reply;
    struct flow *flow = find_admitted_flow(&queued->packet, &is_reply);
    if (flow == NULL) {
        packet_queue_accept(&queued->ticket, NULL);
        return;
    }
    if (flow->stage >= FLOW_LEAVING && ending_handle_packet(flow, queued, is_reply)) {
        return;
    }

    if (flow->wire->inspection == NULL) {
        packet_queue_accept(&queued->ticket, NULL);
    } else {
        inspection_handle_packet(flow, queued, is_reply);
        /* Data that was held or dropped has not been sent. */
        if (!is_reply && queued->packet.data_size > 0) {
            flow->wire->is_answered = false;
            flow->active_at = clock_ms();
            return;
        }
    }
    watch_track_packet(flow, &queued->packet, is_reply);
}

static void on_queued_packet(struct queued *queued) {
    if (queued->ticket.queue == QUEUE_INSPECTED) {
        inspect_packet(queued);
        return;
    }

    /* The log has this SYN as it was before NAT, and the ends of earlier connections. */
    read_logged_packets(NULL, 0);

    if (is_self_test_packet(&queued->packet)) {
        answer_self_test_packet(queued);
    } else {
        syn_handle(queued);
    }
}

/* Waking the gate costs more than handling a connection. While SYNs come in quick succession,
 * each of them reads the log anyway. So this function then lingers, and waits only for the next
 * queued packet, not for the log. That can delay the release of a slot by LINGER_MS, so it does
 * not linger while a flow waits for a slot. */
static void read_queued_packets(struct watcher *self, uint32_t events) {
    enum { LINGER_MS = 2 };
    static int64_t read_at;
    const bool is_busy = clock_ms() - read_at <= LINGER_MS;
    (void)self;
    (void)events;

    packet_queue_read(on_queued_packet);
    read_at = clock_ms();

    if (is_busy && !flows_are_waiting()) {
        (void)poll(&(struct pollfd){.fd = queue_fd, .events = POLLIN}, 1, LINGER_MS);
    }
}

static void check_flow(struct flow *flow, int64_t now) {
    if (flow->stage == FLOW_WAITING) {
        syn_check_waiting_flow_if_due(flow, now);
    } else {
        watch_check_flow_if_due(flow, now);
    }
    if (flow->stage == FLOW_OPEN) {
        inspection_continue(flow);
    }
}

static void abort_flow(struct flow *flow, const char *reason) {
    /* A connecting flow yields the slot of a full limit by itself: see watch.c. */
    if (flow->stage != FLOW_CONNECTING) {
        ending_cut(flow, reason, /* with_reply = */ false);
    }
}

/* ---- the connections of the previous gate ---- */

/* Prepare a flow that was read from the store, or end it if its connection is over. Its claim is
 * CLAIM_MISSING until take_over_previous_gate_flows() has got its slot back. Until then, a
 * nonzero `slot.tag` shows that it had one. */
static void restore_flow(struct flow *flow) {
    struct tracked entry;

    if (flow->claim != CLAIM_HELD) {
        flow->slot.tag = 0;
    }
    if (flow->claim == CLAIM_HELD || flow->claim == CLAIM_QUEUED) {
        flow->claim = CLAIM_MISSING;
    }

    if (wire_connection_is_alive(&flow->path) || flow->payment == PAYMENT_OWED) {
        return;
    }
    /* The last reply of a leaving flow needs the gate, even if the receiver has closed by now. */
    if (flow->stage == FLOW_LEAVING && conntrack_find(&flow->path.tuple, flow->path.zone, &entry)) {
        return;
    }
    flow_end(flow);
}

static bool restored_flow_had_slot(const struct flow *flow) {
    return flow->claim == CLAIM_MISSING && flow->slot.tag != 0;
}

/* A gate that was killed just now may not have ended completely, so try for a moment. */
static int take_over_slots(int kept, slotshare_slot *slots, size_t count) {
    enum { TRIES = 40, PAUSE_MS = 50 };

    int result = slotshare_take_over(gate_segment.handle, kept, slots, count);
    for (int i = 0; i < TRIES && result == SLOTSHARE_ESYSTEM && errno == EBUSY; i++) {
        (void)poll(NULL, 0, PAUSE_MS);
        result = slotshare_take_over(gate_segment.handle, kept, slots, count);
    }
    return result;
}

static bool take_over_previous_gate_flows(int kept) {
    slotshare_slot *slots = calloc(FLOWS_MAX, sizeof *slots);
    if (slots == NULL) {
        return false;
    }

    struct flow *flow;
    size_t count = 0;
    cds_list_for_each_entry(flow, &flows, place) {
        if (restored_flow_had_slot(flow)) {
            slots[count++] = flow->slot;
        }
    }

    const int result = take_over_slots(kept, slots, count);

    /* The flows come in the same order as above. A slot that was not taken over has no tag. */
    size_t next = 0;
    cds_list_for_each_entry(flow, &flows, place) {
        if (!restored_flow_had_slot(flow) || result < 0) {
            continue;
        }
        const slotshare_slot *slot = &slots[next];
        next++;
        if (slot->tag != 0) {
            flow_set_claim(flow, CLAIM_HELD);
            counting_precount_after_restart(flow);
        }
    }

    free(slots);
    return result >= 0;
}

/* Add a flow for an open connection that is not in the store. Such a connection has passed while no
 * gate ran, with --if-ended pass. */
static void adopt_unknown_connection(const struct tracked *entry) {
    struct local_socket socket;

    if (!conntrack_entry_is_open(entry) || wire_find_flow(&entry->tuple) != NULL) {
        return;
    }

    struct path path = {
        .tuple = entry->tuple, .outer = entry->outer, .zone = entry->zone, .is_local = true};
    path.is_local = local_socket_query(&path, &socket) && socket.state != 0;

    struct flow initial = flow_init_for_network_path(&path);
    initial.stage = FLOW_OPEN;
    initial.slot_owner = slot_owner_find(&path);
    (void)wire_add_flow(&initial);
}

/* ---- start and stop ---- */

static bool start_direct_mode(void) {
    enum { LOGGED_BYTES = 1600, LOGGED_AT_ONCE = 64 };
    static struct watcher log_watcher = {read_logged_packets};
    static struct watcher queue_watcher = {read_queued_packets};

    /* The log group with the number of --listen is taken by the DNS answers (reverse_names.c). */
    log_fd = packet_log_open((int)settings.listen - 1, LOGGED_BYTES, LOGGED_AT_ONCE);
    queue_fd = log_fd >= 0 ? packet_queue_open((int)settings.listen) : -1;
    if (queue_fd < 0 || !gate_watch_fd(log_fd, EPOLLIN, &log_watcher) ||
        !gate_watch_fd(queue_fd, EPOLLIN, &queue_watcher)) {
        service_log("cannot use netfilter's queues and log groups %d and %d: %s; choose others "
                    "with --listen, or use --relay if the kernel lacks NFQUEUE or conntrack labels",
                    (int)settings.listen - 1, (int)settings.listen, strerror(errno));
        return false;
    }

    settings.has_zones = conntrack_has_zones();
    return flow_store_open(restore_flow);
}

/* @return whether the 421 has arrived */
static bool run_self_test(void) {
    enum { TIMEOUT_MS = 3000, STEP_MS = 50 };
    const struct sockaddr_in to = {.sin_family = AF_INET,
                                   .sin_port = htons((uint16_t)settings.listen),
                                   .sin_addr.s_addr = inet_addr(PROBE_ADDRESS)};
    const int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    enum { CLIENT, QUEUE, POLLED_FDS };
    struct pollfd polled[POLLED_FDS] = {
        [CLIENT] = {.fd = fd, .events = POLLIN}, [QUEUE] = {.fd = queue_fd, .events = POLLIN}};
    char first_byte = '\0';

    if (connect(fd, (const struct sockaddr *)&to, sizeof to) == 0 || errno == EINPROGRESS) {
        const int64_t end = clock_ms() + TIMEOUT_MS;
        while (clock_ms() < end && polled[CLIENT].revents == 0) {
            packet_queue_read(on_queued_packet);
            (void)poll(polled, POLLED_FDS, STEP_MS);
        }
        (void)recv(fd, &first_byte, 1, 0);
    }

    (void)close(fd);
    read_logged_packets(NULL, 0);
    return first_byte == '4'; /* of "421" */
}

static const char *self_test_failure(void) {
    if (self_test.error != 0) {
        return strerror(self_test.error);
    }
    return self_test.is_logged ? "a SYN does not reach the queue" : "a SYN does not reach the log";
}

/* Adopt the connections that the store lacks, and run the self-test. Return false, after a
 * message, if the direct mode cannot work. */
static bool adopt_connections_and_test(void) {
    if (!conntrack_list(adopt_unknown_connection)) {
        service_log("cannot read the conntrack table: %s; the gate needs the kernel module "
                    "nf_conntrack_netlink",
                    strerror(errno));
        return false;
    }

    flows_sweep(); /* before any new SYN is read */

    const bool is_refused = run_self_test();
    if (self_test.is_logged != self_test.is_queued ||
        (self_test.error != 0 && self_test.error != EPERM)) {
        service_log("the self-test has failed: %s; use --relay on this kernel",
                    self_test_failure());
        return false;
    }
    if (!is_refused) { /* mail does not use that interface, so it can still work */
        service_log("the self-test is incomplete, because packets on the interface lo do not "
                    "arrive; until the firewall accepts them, a program that gets no slot sees a "
                    "timeout instead of a 421");
    }
    return true;
}

static bool any_flow_is_half_closing(void) {
    const struct flow *flow;
    cds_list_for_each_entry(flow, &flows, place) {
        if (flow->stage == FLOW_LEAVING && flow->wire->fin != FIN_OF_RECEIVER) {
            return true;
        }
    }
    return false;
}

static void stop_direct_mode(bool is_off) {
    enum { LEAVING_MS = 10000 };
    struct flow *flow;

    /* Without a gate, the program would ignore a late reply on a leaving connection. */
    const int64_t end = clock_ms() + LEAVING_MS;
    while (is_off && any_flow_is_half_closing() && clock_ms() < end) {
        gate_handle_events(SWEEP_MS);
    }

    read_logged_packets(NULL, 0);
    cds_list_for_each_entry(flow, &flows, place) {
        if (is_off) {
            wire_accept_held_packet(flow, /* is_edited = */ false);
        } else if (flow->wire->row != 0 && flow->stage != FLOW_GONE) {
            flow_store_write(flow);
        }
    }
}

const struct mode direct_mode = {.start = start_direct_mode,
                                 .take_over = take_over_previous_gate_flows,
                                 .check_path = adopt_connections_and_test,
                                 .stop = stop_direct_mode,
                                 .part_size = sizeof(struct wire),
                                 .named = fallback_pair_attempts,
                                 .standing = fallback_standing,
                                 .still_waits = syn_sender_still_waits,
                                 .admitted = syn_pass_admitted_flow,
                                 .refuse = fallback_refuse_or_put_off,
                                 .save = flow_store_write,
                                 .check = check_flow,
                                 .phase = conversation_smtp_phase,
                                 .close_idle = ending_half_close,
                                 .cut = abort_flow,
                                 .ended = wire_remove_flow};
