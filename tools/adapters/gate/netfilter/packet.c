/* SPDX-License-Identifier: MIT */
/* Parse, edit and build the IP and TCP headers of packets. Each offset is checked against the
 * size of the packet, because the input can be any bytes. Fields are read and written byte by
 * byte, in network order, so they need no alignment. A name that ends in `_at` is an offset from
 * the beginning of the IP header. */
#include "tools/adapters/gate/netfilter/packet.h"

#include <string.h>

#include "base/macros.h"
#include "shm/system/ip.h"

/* The sizes of headers without options. */
enum { V4_SIZE = 20, V6_SIZE = 40, TCP_SIZE = 20, UDP_SIZE = 8 };

/* The offsets of fields in their headers. */
enum { V4_LENGTH = 2, V4_FRAGMENT = 6, V4_TTL = 8, V4_PROTOCOL = 9, V4_SUM = 10, V4_SOURCE = 12 };
enum { V6_LENGTH = 4, V6_PROTOCOL = 6, V6_TTL = 7, V6_SOURCE = 8 };
enum { TCP_SEQ = 4, TCP_ACK = 8, TCP_OFFSET = 12, TCP_FLAGS = 13 };
enum { TCP_WINDOW = 14, TCP_SUM = 16, TCP_URGENT = 18 };

enum { WORD_BYTES = 4 }; /* the unit in which IPv4 and TCP give the length of their headers */
enum { FORGED_TTL = 64 };

static uint32_t get16(const uint8_t *field) {
    return (uint32_t)field[0] << 8 | field[1];
}

static uint32_t get32(const uint8_t *field) {
    return get16(field) << 16 | get16(field + 2);
}

static void put16(uint8_t *field, size_t value) {
    field[0] = (uint8_t)(value >> 8);
    field[1] = (uint8_t)value;
}

static void put32(uint8_t *field, uint32_t value) {
    put16(field, value >> 16);
    put16(field + 2, value);
}

/* The upper four bits of an IP header's first byte are its version. */
static bool is_v4(const uint8_t *bytes) {
    return bytes[0] >> 4 == 4;
}

union address address_make(int family, const void *ip, const void *port) {
    union address out = {0};

    out.any.sa_family = (sa_family_t)family;
    memcpy(&out.v4.sin_port, port, sizeof out.v4.sin_port);
    void *out_ip = family == AF_INET ? (void *)&out.v4.sin_addr : (void *)&out.v6.sin6_addr;
    memcpy(out_ip, ip, ip_size(family));
    return out;
}

/* ---- parsing ---- */

static size_t skip_ipv4_header(const uint8_t *bytes, size_t size, int *protocol) {
    enum { FRAGMENT_OFFSET = 0x1fff };
    const size_t length = (size_t)(bytes[0] & 0xf) * WORD_BYTES;
    const bool is_first_fragment = (get16(bytes + V4_FRAGMENT) & FRAGMENT_OFFSET) == 0;

    *protocol = bytes[V4_PROTOCOL];
    if (!is_first_fragment || length < V4_SIZE || length > size) {
        return 0;
    }
    return length;
}

static bool is_ipv6_extension(int protocol) {
    return protocol == IPPROTO_HOPOPTS || protocol == IPPROTO_ROUTING ||
           protocol == IPPROTO_DSTOPTS;
}

static size_t skip_ipv6_headers(const uint8_t *bytes, size_t size, int *protocol) {
    enum { EXTENSION_UNIT = 8 };
    size_t offset = V6_SIZE;

    *protocol = bytes[V6_PROTOCOL];
    while (offset + EXTENSION_UNIT <= size && is_ipv6_extension(*protocol)) {
        *protocol = bytes[offset];
        offset += ((size_t)bytes[offset + 1] + 1) * EXTENSION_UNIT;
    }
    return offset <= size ? offset : 0;
}

/* Return the offset of the transport header, which is at most `size`; 0: there is none. */
static size_t find_transport_header(const uint8_t *bytes, size_t size, int *protocol) {
    if (size >= V4_SIZE && is_v4(bytes)) {
        return skip_ipv4_header(bytes, size, protocol);
    }
    if (size >= V6_SIZE && bytes[0] >> 4 == 6) {
        return skip_ipv6_headers(bytes, size, protocol);
    }
    return 0;
}

/* Return the offset behind a TCP header; 0: the header is incomplete. */
static size_t skip_tcp_header(const uint8_t *bytes, size_t size, size_t tcp_at) {
    if (tcp_at + TCP_SIZE > size) {
        return 0;
    }

    const size_t length = (size_t)(bytes[tcp_at + TCP_OFFSET] >> 4) * WORD_BYTES;
    if (length < TCP_SIZE || tcp_at + length > size) {
        return 0;
    }
    return tcp_at + length;
}

const uint8_t *packet_payload(const uint8_t *bytes, size_t *size) {
    int protocol = 0;
    const size_t header_at = find_transport_header(bytes, *size, &protocol);

    size_t data_at = 0;
    if (header_at != 0 && protocol == IPPROTO_TCP) {
        data_at = skip_tcp_header(bytes, *size, header_at);
    } else if (header_at != 0 && protocol == IPPROTO_UDP) {
        data_at = header_at + UDP_SIZE;
    }

    const bool has_payload = data_at != 0 && data_at < *size;
    *size = has_payload ? *size - data_at : 0;
    return *size > 0 ? bytes + data_at : NULL;
}

bool packet_parse(uint8_t *bytes, size_t size, struct packet *out) {
    int protocol = 0;
    const size_t tcp_at = find_transport_header(bytes, size, &protocol);
    if (tcp_at == 0 || protocol != IPPROTO_TCP) {
        return false;
    }
    const size_t data_at = skip_tcp_header(bytes, size, tcp_at);
    if (data_at == 0) {
        return false;
    }

    const int family = is_v4(bytes) ? AF_INET : AF_INET6;
    const uint8_t *source = bytes + (is_v4(bytes) ? V4_SOURCE : V6_SOURCE);
    const uint8_t *tcp = bytes + tcp_at;
    size_t total = is_v4(bytes) ? get16(bytes + V4_LENGTH) : get16(bytes + V6_LENGTH) + V6_SIZE;
    if (total < data_at) { /* the length field is 0 in a GSO packet above 64 kB */
        total = size;
    }

    *out = (struct packet){
        .tuple = {address_make(family, source, tcp),
                  address_make(family, source + ip_size(family), tcp + sizeof(in_port_t))},
        .bytes = bytes,
        .size = MIN(size, total),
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
    enum { OPTION_END = 0, OPTION_NOP = 1, OPTION_TIMESTAMP = 8, TIMESTAMP_SIZE = 10 };
    const uint8_t *bytes = packet->bytes;
    size_t offset = packet->tcp_at + TCP_SIZE;

    while (offset + TIMESTAMP_SIZE <= packet->data_at && bytes[offset] != OPTION_END) {
        if (bytes[offset] == OPTION_TIMESTAMP && bytes[offset + 1] == TIMESTAMP_SIZE) {
            return offset + 2; /* behind the kind and the length */
        }

        const bool has_no_length = bytes[offset] == OPTION_NOP || bytes[offset + 1] == 0;
        const int option_size = has_no_length ? 1 : bytes[offset + 1];
        offset += (size_t)option_size;
    }
    return 0;
}

bool packet_timestamp(const struct packet *packet, uint32_t *out) {
    const size_t offset = find_tcp_timestamp_option(packet);
    if (offset == 0) {
        *out = 0;
        return false;
    }

    *out = get32(packet->bytes + offset);
    return true;
}

/* ---- editing ---- */

static uint64_t sum_16_bit_words(const uint8_t *bytes, size_t size) {
    uint64_t sum = 0;
    for (size_t i = 0; i < size; i++) {
        const bool is_high_byte = i % 2 == 0;
        const uint32_t value = is_high_byte ? (uint32_t)bytes[i] << 8 : bytes[i];
        sum += value;
    }
    return sum;
}

/* Store the Internet checksum (RFC 1071) for this sum of words. */
static void put_checksum(uint8_t *field, uint64_t sum) {
    while (sum > UINT16_MAX) {
        sum = (sum & UINT16_MAX) + (sum >> 16);
    }
    put16(field, ~sum);
}

static void write_length_and_checksums(uint8_t *bytes, size_t size, size_t tcp_at) {
    /* TCP's checksum also covers a pseudo-header: the protocol, the length and both addresses. */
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
    const bool is_complete = packet->size == packet->data_at + packet->data_size;

    if (!is_complete || packet->size > UINT16_MAX) {
        return false;
    }
    return is_v4(packet->bytes) || packet->tcp_at == V6_SIZE;
}

void packet_set_timestamp(struct packet *packet, uint32_t value) {
    const size_t offset = find_tcp_timestamp_option(packet);
    if (offset != 0) {
        put32(packet->bytes + offset, value);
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
    const size_t tcp_at = v4 ? V4_SIZE : V6_SIZE;
    const size_t address_bytes = ip_size(tuple->to.any.sa_family);
    const size_t data_size = MIN(fields->size, PACKET_TEXT_MAX);
    uint8_t *tcp = out + tcp_at;

    memset(out, 0, tcp_at + TCP_SIZE);
    if (v4) {
        /* The first byte has the version, and the header's length in words. */
        out[0] = (4 << 4) | (V4_SIZE / WORD_BYTES);
        out[V4_TTL] = FORGED_TTL;
        out[V4_PROTOCOL] = IPPROTO_TCP;
    } else {
        out[0] = 6 << 4; /* the version */
        out[V6_TTL] = FORGED_TTL;
        out[V6_PROTOCOL] = IPPROTO_TCP;
    }

    /* In both versions, the IP header ends with the source and the destination. */
    memcpy(tcp - 2 * address_bytes, ip_bytes(&tuple->from.any), address_bytes);
    memcpy(tcp - address_bytes, ip_bytes(&tuple->to.any), address_bytes);

    put16(tcp, ip_port(&tuple->from.any));
    put16(tcp + sizeof(in_port_t), ip_port(&tuple->to.any));
    put32(tcp + TCP_SEQ, fields->seq);
    put32(tcp + TCP_ACK, fields->ack);
    /* The header's length is in the upper four bits. */
    tcp[TCP_OFFSET] = (TCP_SIZE / WORD_BYTES) << 4;
    tcp[TCP_FLAGS] = fields->flags;
    put16(tcp + TCP_WINDOW, FORGED_WINDOW);
    memcpy(tcp + TCP_URGENT, &note, sizeof note);
    if (data_size > 0) {
        memcpy(tcp + TCP_SIZE, fields->data, data_size);
    }

    const size_t size = tcp_at + TCP_SIZE + data_size;
    write_length_and_checksums(out, size, tcp_at);
    return size;
}
