/* SPDX-License-Identifier: MIT */
/* The calls of <slotshare/smtp.h> in any order, with any replies and names. Each piece of the input
 * up to a '|' is a letter for the call, and its text. */
#include <string.h>

#include <slotshare/smtp.h>

#include "shm/api/handle.h"
#include "shm/table/outcome_ring.h"
#include "tests/fuzz/input.h"
#include "tests/fuzz/place.h"

static const char limits[] = "[node]\nname = a\nsegment = fuzz\n[defaults]\nback_off = no\n"
                             "[host \"mx\"]\nconnections = 1\n";

static slotshare_smtp *create_client(const slotshare *handle) {
    char directory[sizeof handle->segment.path];
    char config[sizeof directory + sizeof "/fuzz.conf"];
    memcpy(directory, handle->segment.path, sizeof directory);
    *strrchr(directory, '/') = '\0';
    (void)snprintf(config, sizeof config, "%s/fuzz.conf", directory);

    must(setenv("SLOTSHARE_DIR", directory, 1) == 0, "setenv");
    return slotshare_smtp_new(config);
}

static void call(slotshare_smtp *smtp, char letter, const char *text, size_t length) {
    char name[400] = "";
    memcpy(name, text, length < sizeof name ? length : sizeof name - 1);
    const struct slotshare_mail mail = {sizeof mail,      name,           "mx", .sender = name,
                                        .queue_id = name, .recipients = 2};

    if (letter == 'c') {
        slotshare_smtp_closed(smtp);
        must(slotshare_smtp_connect(smtp, &mail, 0) == SLOTSHARE_OK, "the slot was not released");
    } else if (letter == 'm') {
        must(slotshare_smtp_mail(smtp, &mail) != SLOTSHARE_FULL, "held without a rate");
    } else if (letter == 'd') {
        must(slotshare_smtp_data(smtp, (unsigned)length) != SLOTSHARE_FULL, "held without a quota");
    } else {
        slotshare_smtp_reply(smtp, text, length);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static slotshare *handle;
    static slotshare_smtp *smtp;
    static struct outcome_cursor cursor;
    if (handle == NULL) {
        handle = place_open(limits);
        smtp = create_client(handle);
    }

    const char *text = (const char *)data;
    for (size_t at = 1; at <= size;) {
        const char *bar = memchr(text + at, '|', size - at);
        const size_t end = bar != NULL ? (size_t)(bar - text) : size;
        call(smtp, text[at - 1], text + at, end - at);
        at = end + 2;
    }
    slotshare_smtp_closed(smtp);

    for (struct outcome outcome; outcome_ring_next(&handle->segment, &cursor, &outcome);) {
        must(strcmp(outcome.to.host, "mx") == 0, "an outcome of another host");
    }
    must(cursor.lost == 0, "an outcome that cannot be read");
    return 0;
}
