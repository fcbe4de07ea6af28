/* SPDX-License-Identifier: MIT */
/* What the gate reads from the network: an IP packet. The same bytes are also tried as its status
 * file. */
#include <stdlib.h>
#include <string.h>

#include "shm/monitor/gate_state.h"
#include "tests/fuzz/input.h"
#include "tools/adapters/gate/netfilter/packet.h"

/* An edited packet must read back with the new values, and with the same tuple. */
static void edit(struct packet *packet) {
    struct packet again;
    uint32_t timestamp, renewed;
    const bool has_timestamp = packet_timestamp(packet, &timestamp);
    packet_set_timestamp(packet, timestamp + 1);
    packet_set_seq_and_ack(packet, packet->seq + 1, packet->ack - 1);
    packet_set_note_in_urgent_pointer(packet, 1);
    packet_truncate_payload(packet, packet->data_size / 2);
    must(packet_parse(packet->bytes, packet->size, &again), "an edited packet is invalid");
    must(again.seq == packet->seq && again.ack == packet->ack && again.flags == packet->flags &&
             again.data_size == packet->data_size,
         "an edit is lost");
    must(packet_timestamp(&again, &renewed) == has_timestamp &&
             (!has_timestamp || renewed == timestamp + 1),
         "the timestamp is lost");
}

static void answer(const struct packet *packet) {
    const struct tuple reply = tuple_reverse(&packet->tuple);
    const struct tcp_fields fields = {FLAG_ACK, packet->ack, packet->seq, "421\r\n",
                                      strlen("421\r\n")};
    uint8_t bytes[PACKET_BUILT_MAX];
    struct packet built;
    must(packet_parse(bytes, packet_build(bytes, &reply, 0, &fields), &built) && built.is_forged &&
             built.data_size == fields.size && built.ack == packet->seq &&
             memcmp(&built.tuple.to.any, &packet->tuple.from.any, address_size(&reply.to)) == 0,
         "an answer does not fit its packet");
}

static void read_status(const uint8_t *data, size_t size) {
    char text[GATE_REPORT_BYTES] = "";
    struct gate_report report, again;
    memcpy(text, data, size < sizeof text ? size : sizeof text - 1);
    gate_report_parse(text, &report);
    report.mode = GATE_DIRECT;
    must(gate_report_serialize(&report, true, text) < sizeof text, "the status is too long");
    gate_report_parse(text, &again);
    must(again.mode == GATE_DIRECT && again.uncounted_count <= report.uncounted_count,
         "the status does not read back");
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    uint8_t *bytes = size > 0 ? malloc(size) : NULL;
    struct packet packet;
    size_t payload_size = size;
    if (bytes == NULL) {
        return 0;
    }
    memcpy(bytes, data, size);
    const uint8_t *payload = packet_payload(bytes, &payload_size);
    must(payload == NULL || payload + payload_size == bytes + size, "a payload is outside");
    if (packet_parse(bytes, size, &packet)) {
        must(packet.data_at <= packet.size && packet.size <= size &&
                 packet.size - packet.data_at <= packet.data_size,
             "the data is outside");
        answer(&packet);
        if (packet_is_editable(&packet)) {
            edit(&packet);
        }
    }
    free(bytes);
    read_status(data, size);
    return 0;
}
