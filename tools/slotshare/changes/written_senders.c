/* SPDX-License-Identifier: MIT */
/* Recognise the stored names of international senders: see written_senders.h. */
#include "tools/slotshare/changes/written_senders.h"

#include <string.h>

#include "conf/base/address_name.h"
#include "conf/check/typed_name.h"
#include "shm/monitor/senders/title.h"
#include "shm/util/json_fields.h"

void written_senders_add(json_t *dictionary, const char *sender) {
    struct typed_name typed;
    char buffer[SPELLING_BYTES];
    if (!spelling_is_international(sender) || !typed_name_read_sender(sender, &typed)) {
        return;
    }

    const char *unicode = spelling_of_sender(typed.bare, SPELLING_UNICODE, buffer);
    for (size_t i = 0; i < typed.senders; i++) {
        const struct typed_sender *each = &typed.sender[i];
        const char *prefix = each->kind == SENDER_ADDRESS ? ENVELOPE_PREFIX : "";
        if (strstr(each->name, A_LABEL_PREFIX) == NULL) {
            (void)json_object_set_new(dictionary, each->name,
                                      json_sprintf("%s%s", prefix, unicode));
        }
    }
}

json_t *written_senders_of_rows(const json_t *rows) {
    json_t *dictionary = json_object();
    size_t i;
    const json_t *row;

    json_array_foreach(rows, i, row) {
        const struct sender_name sender = sender_of_counter(field_text(row, "counter"));
        if (strstr(sender.text, A_LABEL_PREFIX) != NULL) {
            written_senders_add(dictionary, sender.text);
        }
    }
    return dictionary;
}

struct written_text written_senders_apply(const json_t *dictionary, const char *counter,
                                          const char *text) {
    const struct sender_name stored = sender_of_counter(counter);
    const char *written = field_text(dictionary, stored.text);
    const char *place = strstr(text, stored.text);
    struct written_text out;

    if (*written == '\0' || place == NULL) {
        (void)snprintf(out.text, sizeof out.text, "%s", text);
    } else {
        (void)snprintf(out.text, sizeof out.text, "%.*s%s%s", (int)(place - text), text, written,
                       place + strlen(stored.text));
    }
    return out;
}
