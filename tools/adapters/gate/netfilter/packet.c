/* SPDX-License-Identifier: MIT */
#include "tools/adapters/gate/netfilter/packet.h"

#include <string.h>

#include "shm/system/ip.h"

/* Sizes of headers, and offsets in them. */
enum { V4_SIZE = 20, V4_LENGTH = 2, V4_FRAGMENT = 6, V4_TTL = 8, V4_PROTOCOL = 9, V4_SUM = 10 };
enum { V6_SIZE = 40, V6_LENGTH = 4, V6_PROTOCOL = 6, V6_TTL = 7 };
enum { V4_SOURCE = 12, V6_SOURCE = 8, UDP_SIZE = 8 };
enum { TCP_SIZE = 20, TCP_SEQ = 4, TCP_ACK = 8, TCP_OFFSET = 12, TCP_FLAGS = 13 };
enum { TCP_WINDOW = 14, TCP_SUM = 16, TCP_URGENT = 18 };
enum { TTL = 64 };

static uint32_t get16(const uint8_t *at) {
    return (uint32_t)at[0] << 8 | at[1];
}

static uint32_t get32(const uint8_t *at) {
    return get16(at) << 16 | get16(at + 2);
}

static void put16(uint8_t *at, size_t value) {
    at[0] = (uint8_t)(value >> 8);
    at[1] = (uint8_t)value;
}

static void put32(uint8_t *at, uint32_t value) {
    put16(at, value >> 16);
    put16(at + 2, value);
}

static bool is_v4(const uint8_t *bytes) {
    return bytes[0] >> 4 == 4;
}

union address address_make(int family, const void *ip, const void *port) {
    union address out = {0};
    out.any.sa_family = (sa_family_t)family;
    memcpy(&out.v4.sin_port, port, sizeof out.v4.sin_port);
    memcpy(family == AF_INET ? (void *)&out.v4.sin_addr : (void *)&out.v6.sin6_addr, ip,
           ip_size(family));
    return out;
}

/* ---- parsing ---- */

/* Return the offset of the transport header, which is at most `size`; 0: there is none. */
static size_t find_transport_header(const uint8_t *bytes, size_t size, int *protocol) {
    enum { FRAGMENT_OFFSET = 0x1fff, EXTENSION_UNIT = 8 };
    if (size >= V4_SIZE && is_v4(bytes)) {
        const size_t at = (size_t)(bytes[0] & 0xf) * 4;
        const bool is_first = (get16(bytes + V4_FRAGMENT) & FRAGMENT_OFFSET) == 0;
        *protocol = bytes[V4_PROTOCOL];
        return is_first && at >= V4_SIZE && at <= size ? at : 0;
    }
    if (size < V6_SIZE || bytes[0] >> 4 != 6) {
        return 0;
    }
    size_t at = V6_SIZE;
    *protocol = bytes[V6_PROTOCOL];
    while (at + EXTENSION_UNIT <= size &&
           (*protocol == IPPROTO_HOPOPTS || *protocol == IPPROTO_ROUTING ||
            *protocol == IPPROTO_DSTOPTS)) {
        *protocol = bytes[at];
        at += ((size_t)bytes[at + 1] + 1) * EXTENSION_UNIT;
    }
    return at <= size ? at : 0;
}

/* Return the offset behind a TCP header; 0: the header is incomplete. */
static size_t skip_tcp_header(const uint8_t *bytes, size_t size, size_t at) {
    const size_t length = at + TCP_SIZE <= size ? (size_t)(bytes[at + TCP_OFFSET] >> 4) * 4 : 0;
    return length >= TCP_SIZE && at + length <= size ? at + length : 0;
}

const uint8_t *packet_payload(const uint8_t *bytes, size_t *size) {
    int protocol = 0;
    size_t at = find_transport_header(bytes, *size, &protocol);
    at = at == 0                   ? 0
         : protocol == IPPROTO_TCP ? skip_tcp_header(bytes, *size, at)
         : protocol == IPPROTO_UDP ? at + UDP_SIZE
                                   : 0;
    *size = at != 0 && at < *size ? *size - at : 0;
    return *size > 0 ? bytes + at : NULL;
}

bool packet_parse(uint8_t *bytes, size_t size, struct packet *out) {
    int protocol = 0;
    const size_t tcp_at = find_transport_header(bytes, size, &protocol);
    const size_t data_at =
        tcp_at != 0 && protocol == IPPROTO_TCP ? skip_tcp_header(bytes, size, tcp_at) : 0;
    if (data_at == 0) {
        return false;
    }
    const int family = is_v4(bytes) ? AF_INET : AF_INET6;
    const uint8_t *source = bytes + (is_v4(bytes) ? V4_SOURCE : V6_SOURCE), *tcp = bytes + tcp_at;
    size_t total = is_v4(bytes) ? get16(bytes + V4_LENGTH) : get16(bytes + V6_LENGTH) + V6_SIZE;
    total = total < data_at ? size : total; /* the field is 0 in a GSO packet above 64 kB */
    *out = (struct packet){
        .tuple = {address_make(family, source, tcp),
                  address_make(family, source + ip_size(family), tcp + sizeof(in_port_t))},
        .bytes = bytes,
        .size = size < total ? size : total,
        .tcp_at = tcp_at,
        .data_at = data_at,
        .data_size = (uint32_t)(total - data_at),
        .seq = get32(tcp + TCP_SEQ),
        .ack = get32(tcp + TCP_ACK),
        .flags = tcp[TCP_FLAGS],
        .is_forged = data_at == tcp_at + TCP_SIZE && get16(tcp + TCP_WINDOW) == FORGED_WINDOW};
    return true;
}

/* Return the offset of TSval; 0: there is none. */
static size_t find_tcp_timestamp_option(const struct packet *packet) {
    enum { END = 0, NOTHING = 1, TIMESTAMP = 8, TIMESTAMP_SIZE = 10 };
    const uint8_t *bytes = packet->bytes;
    size_t at = packet->tcp_at + TCP_SIZE;
    while (at + TIMESTAMP_SIZE <= packet->data_at && bytes[at] != END) {
        if (bytes[at] == TIMESTAMP && bytes[at + 1] == TIMESTAMP_SIZE) {
            return at + 2;
        }
        at += bytes[at] == NOTHING || bytes[at + 1] == 0 ? 1 : bytes[at + 1];
    }
    return 0;
}

bool packet_timestamp(const struct packet *packet, uint32_t *out) {
    const size_t at = find_tcp_timestamp_option(packet);
    *out = at != 0 ? get32(packet->bytes + at) : 0;
    return at != 0;
}

/* ---- editing ---- */

static uint64_t sum_16_bit_words(const uint8_t *bytes, size_t size) {
    uint64_t sum = 0;
    for (size_t i = 0; i < size; i++) {
        sum += i % 2 == 0 ? (uint32_t)bytes[i] << 8 : bytes[i];
    }
    return sum;
}

/* Store the Internet checksum (RFC 1071) for this sum of words. */
static void put_checksum(uint8_t *at, uint64_t sum) {
    while (sum > UINT16_MAX) {
        sum = (sum & UINT16_MAX) + (sum >> 16);
    }
    put16(at, ~sum);
}

/* Write the length and the checksums. */
static void write_length_and_checksums(uint8_t *bytes, size_t size, size_t tcp_at) {
    uint64_t sum = IPPROTO_TCP + (size - tcp_at);
    if (is_v4(bytes)) {
        put16(bytes + V4_LENGTH, size);
        put16(bytes + V4_SUM, 0);
        put_checksum(bytes + V4_SUM, sum_16_bit_words(bytes, tcp_at));
        sum += sum_16_bit_words(bytes + V4_SOURCE, V4_SIZE - V4_SOURCE);
    } else {
        put16(bytes + V6_LENGTH, size - V6_SIZE);
        sum += sum_16_bit_words(bytes + V6_SOURCE, V6_SIZE - V6_SOURCE);
    }
    put16(bytes + tcp_at + TCP_SUM, 0);
    put_checksum(bytes + tcp_at + TCP_SUM, sum + sum_16_bit_words(bytes + tcp_at, size - tcp_at));
}

bool packet_is_editable(const struct packet *packet) {
    return packet->size == packet->data_at + packet->data_size && packet->size <= UINT16_MAX &&
           (is_v4(packet->bytes) || packet->tcp_at == V6_SIZE);
}

void packet_set_timestamp(struct packet *packet, uint32_t value) {
    const size_t at = find_tcp_timestamp_option(packet);
    if (at != 0) {
        put32(packet->bytes + at, value);
        write_length_and_checksums(packet->bytes, packet->size, packet->tcp_at);
    }
}

void packet_set_seq_and_ack(struct packet *packet, uint32_t seq, uint32_t ack) {
    packet->seq = seq;
    packet->ack = ack;
    put32(packet->bytes + packet->tcp_at + TCP_SEQ, seq);
    put32(packet->bytes + packet->tcp_at + TCP_ACK, ack);
    write_length_and_checksums(packet->bytes, packet->size, packet->tcp_at);
}

void packet_set_note_in_urgent_pointer(struct packet *packet, uint16_t note) {
    memcpy(packet->bytes + packet->tcp_at + TCP_URGENT, &note, sizeof note);
    write_length_and_checksums(packet->bytes, packet->size, packet->tcp_at);
}

void packet_truncate_payload(struct packet *packet, uint32_t data_size) {
    if (data_size < packet->data_size) {
        packet->data_size = data_size;
        packet->size = packet->data_at + data_size;
        packet->flags &= (uint8_t)~FLAG_FIN;
        packet->bytes[packet->tcp_at + TCP_FLAGS] = packet->flags;
        write_length_and_checksums(packet->bytes, packet->size, packet->tcp_at);
    }
}

size_t packet_build(uint8_t out[PACKET_BUILT_MAX], const struct tuple *tuple, uint16_t note,
                    const struct tcp_fields *fields) {
    const bool v4 = tuple->to.any.sa_family == AF_INET;
    const size_t tcp_at = v4 ? V4_SIZE : V6_SIZE, ip = ip_size(tuple->to.any.sa_family);
    const size_t text = fields->size < PACKET_TEXT_MAX ? fields->size : PACKET_TEXT_MAX;
    uint8_t *tcp = out + tcp_at;
    memset(out, 0, tcp_at + TCP_SIZE);
    out[0] = v4 ? 4 << 4 | V4_SIZE / 4 : 6 << 4;
    out[v4 ? V4_TTL : V6_TTL] = TTL;
    out[v4 ? V4_PROTOCOL : V6_PROTOCOL] = IPPROTO_TCP;
    memcpy(tcp - 2 * ip, ip_bytes(&tuple->from.any), ip);
    memcpy(tcp - ip, ip_bytes(&tuple->to.any), ip);
    put16(tcp, ip_port(&tuple->from.any));
    put16(tcp + sizeof(in_port_t), ip_port(&tuple->to.any));
    put32(tcp + TCP_SEQ, fields->seq);
    put32(tcp + TCP_ACK, fields->ack);
    tcp[TCP_OFFSET] = TCP_SIZE / 4 << 4;
    tcp[TCP_FLAGS] = fields->flags;
    put16(tcp + TCP_WINDOW, FORGED_WINDOW);
    memcpy(tcp + TCP_URGENT, &note, sizeof note);
    if (text > 0) {
        memcpy(tcp + TCP_SIZE, fields->data, text);
    }
    write_length_and_checksums(out, tcp_at + TCP_SIZE + text, tcp_at);
    return tcp_at + TCP_SIZE + text;
}
