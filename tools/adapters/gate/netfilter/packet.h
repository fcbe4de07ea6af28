/* SPDX-License-Identifier: MIT */
#pragma once
/** Parse, edit and build IPv4 and IPv6 packets. No I/O. The input can be any bytes. */
#include <netinet/in.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>

/** IPv4 has the family and the port at the same places as IPv6. */
union address {
    struct sockaddr_in6 v6; /* first, so that {0} clears all bytes */
    struct sockaddr any;
    struct sockaddr_in v4;
};

static inline socklen_t address_size(const union address *address) {
    return address->any.sa_family == AF_INET ? sizeof address->v4 : sizeof address->v6;
}

/** Return an address whose unused bytes are zero, so that memcmp() compares it.
 * @param ip, port  in network order */
union address address_make(int family, const void *ip, const void *port);

/** Both ends of a TCP connection. */
struct tuple {
    union address from, to;
};

static inline struct tuple tuple_reverse(const struct tuple *tuple) {
    return (struct tuple){tuple->to, tuple->from};
}

enum { FLAG_FIN = 1, FLAG_SYN = 2, FLAG_RST = 4, FLAG_PSH = 8, FLAG_ACK = 16, FLAG_URG = 32 };

/** Compare sequence numbers, which wrap around. */
static inline bool seq_after(uint32_t one, uint32_t other) {
    return one != other && one - other < UINT32_C(1) << 31;
}

/** A TCP segment in an IP packet, of which the end may be missing. */
struct packet {
    struct tuple tuple;
    uint8_t *bytes;
    size_t size;            /**< the length of `bytes` */
    size_t tcp_at, data_at; /**< the offsets of the TCP header and of the data in `bytes` */
    uint32_t data_size;     /**< the length of the data on the wire; at least size - data_at */
    uint32_t seq, ack;
    uint8_t flags;
    bool is_forged; /**< it looks like a packet of packet_build() */
};

/** @return false: it is not TCP, a later fragment, or its headers are incomplete */
bool packet_parse(uint8_t *bytes, size_t size, struct packet *out);

/** Find the payload of a TCP or UDP packet.
 * @param size  of the packet; set to that of the payload
 * @return NULL: it has none */
const uint8_t *packet_payload(const uint8_t *bytes, size_t *size);

/** Read TSval of the timestamp option (RFC 7323). @return false: there is none */
bool packet_timestamp(const struct packet *packet, uint32_t *out);

/** Can the functions below change it? It must be complete, and have no IPv6 extension header. */
bool packet_is_editable(const struct packet *packet);

/* Each of these also corrects the checksums. */
void packet_set_timestamp(struct packet *packet, uint32_t value);
void packet_set_seq_and_ack(struct packet *packet, uint32_t seq, uint32_t ack);
/** A note is for the gate's own rules, which remove it: see packet_queue.c. It is in the unused
 * urgent pointer, in host order. 0: none */
void packet_set_note_in_urgent_pointer(struct packet *packet, uint16_t note);
/** Keep only the beginning of the data, and no FIN. TCP retransmits the rest. */
void packet_truncate_payload(struct packet *packet, uint32_t data_size);

enum { FORGED_WINDOW = 4093 }; /**< of each packet of packet_build() */
enum { PACKET_TEXT_MAX = 512, PACKET_BUILT_MAX = 60 + PACKET_TEXT_MAX };

/** What packet_build() puts into a packet. */
struct tcp_fields {
    uint8_t flags;
    uint32_t seq, ack;
    const void *data;
    size_t size; /**< the length of `data`; at most PACKET_TEXT_MAX bytes are used */
};

/** @return the size of the packet */
size_t packet_build(uint8_t out[PACKET_BUILT_MAX], const struct tuple *tuple, uint16_t note,
                    const struct tcp_fields *fields);
