/* SPDX-License-Identifier: MIT */
/* Keep a wait for a slot from changing the address at which a program reaches its receiver.
 *
 * With happy eyeballs (RFC 8305), a program that has no answer over IPv6 after 0.3 s also tries
 * IPv4, and uses whichever answers first. A held SYN has no answer, so both attempts would compete
 * for slots, and mail would leave from the other address. The gate therefore pairs the two, and the
 * fallback asks for a slot only when the first attempt has had its head start on the wire, or is
 * about to be refused.
 *
 * An attempt at an address that drops all SYNs wastes a slot for CLOSE_MS. If 30 programs tried it
 * in turn at a limit of 2, the last ones would be refused before they got to their next address. So
 * the gate remembers such a silent address. Attempts at it take only slots that nobody waits for,
 * hold back no fallback, and end in the program's own timeout instead of a 421. */
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "base/macros.h"
#include "shm/system/clock.h"
#include "tools/adapters/gate/direct/wire.h"

enum {
    HEAD_START_MS = 300,   /* as in Go; curl has 200 ms, and RFC 8305 recommends 250 */
    PAIR_MS = 2000,        /* the longest delay of a fallback that RFC 8305 recommends */
    UNHELD_MS = 50,        /* a SYN that passes so soon has not lost its head start */
    LAST_RESORT_MS = 1000, /* a fallback has this time before the first attempt is refused */
    SILENT_MS = 10000,     /* for so long, attempts at a silent address do not queue */
    SUSPECT_MS = 60000,    /* for so long, attempts at a silent address get no 421 */
    SILENT_ADDRESSES = 256
};

/* ---- silent addresses ---- */

/* A cache by hash. An address that is displaced is learnt again from its next attempt. */
static struct silent_address {
    union address address;
    int64_t noted_at; /* when the address was found silent; 0: the row is free */
} silent_addresses[SILENT_ADDRESSES];

/* Return the only row in which this address can be. The row may hold another address. */
static struct silent_address *find_silent_address_entry(const union address *address) {
    return &silent_addresses[XXH3_64bits(address, address_size(address)) % SILENT_ADDRESSES];
}

/* Was the flow's receiver found to be silent within the last `ms`? */
static bool was_silent_within(const struct flow *flow, int64_t ms) {
    const union address *to = &flow->path.tuple.to;
    const struct silent_address *entry = find_silent_address_entry(to);

    if (entry->noted_at == 0 || clock_ms() - entry->noted_at >= ms) {
        return false;
    }
    return memcmp(&entry->address.any, &to->any, address_size(to)) == 0;
}

static bool goes_to_silent_address(const struct flow *flow) {
    return was_silent_within(flow, SILENT_MS);
}

void fallback_note_unanswered_syn(const struct flow *flow) {
    const union address *to = &flow->path.tuple.to;
    const int64_t now = clock_ms();

    if (now - flow->since >= CLOSE_MS) {
        *find_silent_address_entry(to) = (struct silent_address){.address = *to, .noted_at = now};
    }
}

void fallback_note_answered_syn(const struct flow *flow) {
    if (was_silent_within(flow, SUSPECT_MS)) {
        find_silent_address_entry(&flow->path.tuple.to)->noted_at = 0;
    }
}

/* ---- pairs ---- */

/* When the last attempt of each family began, indexed by is_ipv6(). If the other family has had no
 * recent attempt, find_earlier_attempts() need not walk the list. */
static int64_t last_began_at[2];

static bool is_ipv6(const struct flow *flow) {
    return flow->path.tuple.to.any.sa_family == AF_INET6;
}

static bool are_dual_stack_alternatives(const struct flow *flow, const struct flow *other) {
    if (is_ipv6(flow) == is_ipv6(other)) {
        return false;
    }
    if (flow->path.tuple.to.v4.sin_port != other->path.tuple.to.v4.sin_port) {
        return false;
    }

    const bool has_same_origin = flow->path.is_local == other->path.is_local &&
                                 flow->wire->attempt.guest == other->wire->attempt.guest;
    return has_same_origin && strcmp(flow->names.host, other->names.host) == 0;
}

static bool previous_flow_began_after(const struct cds_list_head *link, int64_t time) {
    if (link->prev == &flows) {
        return false;
    }

    const struct flow *previous = cds_list_entry(link->prev, struct flow, place);
    return previous->wire->attempt.began_at > time;
}

/* Find the flows that began shortly before this one, and may be first attempts of its program.
 * @return their number; the oldest comes first */
static int find_earlier_attempts(const struct flow *flow, bool (*is_wanted)(const struct flow *),
                                 struct flow *out[SIBLINGS_MAX]) {
    const int64_t earliest = flow->wire->attempt.began_at - PAIR_MS;

    /* Go back to the oldest flow that is recent enough. */
    const struct cds_list_head *link = &flow->place;
    while (last_began_at[!is_ipv6(flow)] > earliest && previous_flow_began_after(link, earliest)) {
        link = link->prev;
    }

    int count = 0;
    for (; link != &flow->place && count < SIBLINGS_MAX; link = link->next) {
        out[count] = cds_list_entry(link, struct flow, place);
        if (are_dual_stack_alternatives(out[count], flow) && is_wanted(out[count])) {
            count++;
        }
    }
    return count;
}

/* Must a fallback still wait for this first attempt? It must until the attempt's SYN has left
 * the host, and for HEAD_START_MS after that if the gate has held the SYN. */
static bool first_attempt_needs_head_start(const struct flow *first) {
    const struct attempt *attempt = &first->wire->attempt;

    if (first->passed_at == 0) {
        return first->stage <= FLOW_CONNECTING;
    }
    if (first->stage == FLOW_GONE) {
        return false;
    }

    const bool was_held = first->passed_at - attempt->began_at > UNHELD_MS;
    return was_held && clock_ms() - first->passed_at < HEAD_START_MS;
}

static bool can_be_paired_with_fallback(const struct flow *first) {
    return first->wire->attempt.role == ATTEMPT_ALONE && first_attempt_needs_head_start(first) &&
           !goes_to_silent_address(first);
}

static uint32_t find_socket_inode(struct flow *flow) {
    struct local_socket socket;

    if (flow->wire->attempt.inode == 0 && local_socket_query(&flow->path, &socket)) {
        flow->wire->attempt.inode = socket.inode;
    }
    return flow->wire->attempt.inode;
}

/* Return the index of the flow in `firsts` that is from the same program as `flow`, or -1. Two
 * programs that use different families must not wait for each other, so local attempts must be
 * in one process. The gate cannot look into a guest (a container or a virtual machine), and
 * takes it for one program. */
static int choose_first_attempt(struct flow *flow, struct flow *const *firsts, int count) {
    uint32_t inodes[SIBLINGS_MAX] = {0};
    struct local_socket socket;

    if (!flow->path.is_local) {
        return flow->wire->attempt.guest != 0 ? 0 : -1;
    }

    for (int i = 0; i < count; i++) {
        inodes[i] = find_socket_inode(firsts[i]);
    }
    if (!local_socket_query(&flow->path, &socket) || socket.inode == 0) {
        return -1;
    }
    return slot_owner_find_socket_of_same_process(socket.inode, socket.user, inodes);
}

void fallback_pair_attempts(struct flow *flow) {
    struct flow *firsts[SIBLINGS_MAX];

    last_began_at[is_ipv6(flow)] = clock_ms();

    const int count = find_earlier_attempts(flow, can_be_paired_with_fallback, firsts);
    if (count <= 0) {
        return;
    }
    const int chosen = choose_first_attempt(flow, firsts, count);
    if (chosen < 0 || chosen >= count) {
        return;
    }

    firsts[chosen]->wire->attempt.role = ATTEMPT_FIRST;
    flow->wire->attempt.role = ATTEMPT_FALLBACK;
    flow->wire->attempt.first = firsts[chosen]->path.tuple;
}

/* @return NULL if this flow is no fallback, or if its first attempt has ended or goes to a silent
 * address */
static const struct flow *find_first_attempt(const struct flow *flow) {
    if (flow->wire->attempt.role != ATTEMPT_FALLBACK) {
        return NULL;
    }

    const struct flow *first = wire_find_flow(&flow->wire->attempt.first);
    if (first == NULL || first->wire->attempt.role != ATTEMPT_FIRST ||
        goes_to_silent_address(first)) {
        return NULL;
    }
    return first;
}

/* Shortly before a first attempt is refused, its fallback may go ahead, because mail from the
 * other address is better than no mail. */
static bool is_about_to_be_refused(const struct flow *first) {
    const int64_t half_ms = settings.slot_wait_ms / 2;

    if (first->stage != FLOW_WAITING) {
        return false;
    }

    const int64_t left_ms = first->since + settings.slot_wait_ms - clock_ms();
    return left_ms <= MIN(half_ms, LAST_RESORT_MS);
}

enum standing fallback_standing(const struct flow *flow) {
    const struct flow *first = find_first_attempt(flow);
    const bool is_unqueued_fallback = first != NULL && flow->claim == CLAIM_MISSING;

    if (is_unqueued_fallback && first_attempt_needs_head_start(first) &&
        !is_about_to_be_refused(first)) {
        return STANDING_SECOND;
    }
    return goes_to_silent_address(flow) ? STANDING_HOPELESS : STANDING_READY;
}

/* ---- refusing ---- */

static bool flow_awaits_syn_ack(const struct flow *flow) {
    return flow->stage == FLOW_CONNECTING &&
           (flow->passed_at == 0 || clock_ms() - flow->passed_at < CLOSE_MS);
}

/* A 421 completes connect(), so the program would give up its other attempts. Putting the 421
 * off loses no mail, so an earlier attempt that awaits its SYN-ACK is reason enough, even if it
 * may be another program's. */
void fallback_refuse_or_put_off(struct flow *flow, const char *reason) {
    struct flow *earlier[SIBLINGS_MAX];
    const struct flow *first = find_first_attempt(flow);

    if (was_silent_within(flow, SUSPECT_MS)) {
        flow_end(flow); /* its next SYN asks again */
        return;
    }
    if (first != NULL && first->stage == FLOW_WAITING) {
        return;
    }
    if (find_earlier_attempts(flow, flow_awaits_syn_ack, earlier) != 0) {
        return;
    }

    flow_end(flow);
    ending_refuse_syn_and_log(flow, flow->wire->isn, reason);
}
