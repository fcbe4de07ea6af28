/* SPDX-License-Identifier: MIT */
/* Follow the conversation of an open connection from its packets, in the direct mode. This has
 * three results:
 *
 * - The sequence numbers of both sides, with which ending.c forges packets.
 * - Which side has sent last (`is_answered`), and when (the flow's `active_at`).
 * - A guess at the SMTP phase (`talk`), by which eviction.c decides whether the flow is idle.
 *
 * The receiver's refusals are reported on the way. A local program's socket can correct who has
 * sent last: see watch.c. */
#include <ctype.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "shm/system/clock.h"
#include "tools/adapters/gate/direct/wire.h"

enum { REPLY_CODE_LENGTH = 3 };

/* SMTP_BUSY keeps the gate from sending a FIN. So it also stands for a connection whose sequence
 * numbers are unknown, that is closing, that conntrack has lost, or whose command is held. */
enum smtp_phase conversation_smtp_phase(const struct flow *flow) {
    const struct wire *wire = flow->wire;

    if (!wire->is_answered || !wire->has_numbers) {
        return SMTP_BUSY;
    }
    if (wire_flow_is_closing(flow) || flow->ends_at != 0) {
        return SMTP_BUSY;
    }
    if (wire->untracked_at != 0 || wire->held.packet.bytes != NULL) {
        return SMTP_BUSY;
    }
    return wire->talk;
}

static bool starts_with(const char *text, size_t size, const char *word) {
    return size >= strlen(word) && strncasecmp(text, word, strlen(word)) == 0;
}

static bool has_error_code(const char *line) {
    if (line[0] != '4' && line[0] != '5') {
        return false;
    }
    return isdigit((unsigned char)line[1]) && isdigit((unsigned char)line[2]);
}

static void report_reply_lines(struct flow *flow, const char *text, size_t size) {
    size_t offset = 0;

    while (offset + REPLY_CODE_LENGTH < size) {
        const char *line = text + offset;
        const char *end = memchr(line, '\n', size - offset);
        const size_t length = end != NULL ? (size_t)(end - line) + 1 : size - offset;

        if (has_error_code(line)) {
            char copy[PACKET_TEXT_MAX];
            (void)snprintf(copy, sizeof copy, "%.*s", (int)length, line);
            flow_report_reply(flow, copy);
        }
        offset += length;
    }
}

/* Does this text end with a line such as "220-", after which the receiver must go on? */
static bool reply_is_unfinished(const char *text, size_t size) {
    const char *previous_end = size > 1 ? memrchr(text, '\n', size - 1) : NULL;
    const size_t last_line = previous_end != NULL ? (size_t)(previous_end - text) + 1 : 0;
    const size_t separator = last_line + REPLY_CODE_LENGTH;

    return separator < size && text[separator] == '-';
}

static bool is_tls_record(const char *text, size_t size) {
    enum { TLS_HANDSHAKE = 0x16, TLS_DATA = 0x17, TLS_MAJOR = 3 };

    if (size < 2) {
        return false;
    }
    return (text[0] == TLS_HANDSHAKE || text[0] == TLS_DATA) && text[1] == TLS_MAJOR;
}

static bool is_transaction_command(const char *text, size_t size) {
    return starts_with(text, size, "MAIL") || starts_with(text, size, "RCPT") ||
           starts_with(text, size, "BDAT");
}

/* Guess the SMTP phase from a packet's data, and report the receiver's refusals. The log has
 * only the beginning of the last packet of each write. That is enough to guess how soon an idle
 * connection may be ended, but the gate never concludes from it that no reply is owed. */
static void track_smtp_text(struct flow *flow, const struct packet *packet, bool is_reply) {
    const char *text = (const char *)packet->bytes + packet->data_at;
    const size_t size = packet->size - packet->data_at;

    if (!is_reply) {
        wire_guess_in_message(flow->wire, is_transaction_command(text, size));
        return;
    }
    if (is_tls_record(text, size)) {
        flow->wire->talk = SMTP_UNKNOWN;
        return;
    }

    /* A reply of class 3 asks the program for more, as after DATA or AUTH. */
    if (starts_with(text, size, "3") || reply_is_unfinished(text, size)) {
        wire_guess_in_message(flow->wire, /* in_message = */ true);
    }
    report_reply_lines(flow, text, size);
}

/* New data of the program begins another exchange. Its replies may be reported again, and a message
 * that was counted in advance may be this data. Inspected commands do not come here. */
static void note_unseen_commands(struct flow *flow) {
    flow->reports = 0;
    if (flow->payment == PAYMENT_PAID) {
        flow->payment = PAYMENT_NONE;
    }
}

/* Learn from a packet with data that is not a retransmission. */
static void track_payload_packet(struct flow *flow, const struct packet *packet, bool is_reply) {
    if (flow->wire->talk != SMTP_UNKNOWN) {
        track_smtp_text(flow, packet, is_reply);
    } else if (is_reply && !flow->wire->is_answered) {
        counting_note_opaque_reply(flow);
    }

    if (!is_reply) {
        note_unseen_commands(flow);
    }

    flow->wire->is_answered = is_reply;
    flow->active_at = clock_ms();
    flow->is_dirty = true;
}

static bool has_seen_syn(const struct wire *wire) {
    return wire->isn != 0;
}

/* Take the sequence numbers from the first packet of the receiver that the gate sees. */
static void learn_sequence_numbers(struct wire *wire, const struct packet *reply) {
    wire->has_numbers = true;
    wire->received = reply->seq;
    wire->acked = reply->ack;
    if (!has_seen_syn(wire)) {
        wire->sent = reply->ack;
    }
}

/* The receiver can acknowledge data of the program that the gate has not seen. */
static void follow_acknowledgement(struct wire *wire, const struct packet *reply) {
    if (!seq_after(reply->ack, wire->acked)) {
        return;
    }

    wire->acked = reply->ack;
    if (seq_after(reply->ack, wire->sent)) {
        wire->sent = reply->ack;
    }
}

void conversation_track_packet(struct flow *flow, const struct packet *packet, bool is_reply) {
    struct wire *wire = flow->wire;
    const uint32_t syn_length = (packet->flags & FLAG_SYN) != 0 ? 1 : 0;
    const uint32_t next = packet->seq + packet->data_size + syn_length;

    if (is_reply && !wire->has_numbers) {
        learn_sequence_numbers(wire, packet);
    }

    uint32_t *senders_next = is_reply ? &wire->received : &wire->sent;
    if (seq_after(next, *senders_next)) {
        *senders_next = next;
        if (packet->data_size > 0) {
            track_payload_packet(flow, packet, is_reply);
        }
    }

    if (is_reply) {
        follow_acknowledgement(wire, packet);
    }
}
