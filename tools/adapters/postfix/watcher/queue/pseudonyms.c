/* SPDX-License-Identifier: MIT */
/* Each watcher draws its own pseudonyms (pseudonyms.h). It notes them in the file of
 * lib/login_notes.h, where the next watcher finds them. Without such a note, that one retries the
 * message once in vain, which gives it a new pseudonym. */
#include "tools/adapters/postfix/watcher/queue/pseudonyms.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "conf/base/address_name.h"
#include "tools/adapters/postfix/lib/login_notes.h"
#include "tools/adapters/postfix/watcher/queue/table.h"

#define PREFIX "hidden:"

struct pseudonym {
    struct keyed keyed;
    uint64_t number; /* 0: none is drawn yet */
    char sender[SENDER_BYTES];
};

/* They grow only with the number of accounts. */
static struct table by_sender, by_number;

static void remember_sender(uint64_t number, const char *sender) {
    struct pseudonym *entry = table_find_or_add(&by_number, number, sizeof *entry);
    if (entry != NULL) {
        (void)snprintf(entry->sender, sizeof entry->sender, "%s", sender);
    }
}

/* @return 0: there is no memory, or no random number */
static uint64_t number_of_sender(const char *sender) {
    struct pseudonym *entry = table_find_or_add(&by_sender, table_key(0, sender), sizeof *entry);
    if (entry == NULL) {
        return 0;
    }

    if (entry->number == 0 && getrandom(&entry->number, sizeof entry->number, GRND_NONBLOCK) > 0) {
        remember_sender(entry->number, sender);
    }
    return entry->number;
}

void pseudonym_of_sender(const char *sender, char out[SENDER_BYTES]) {
    if (sender[0] == '\0' || sender_is_address(sender)) {
        (void)snprintf(out, SENDER_BYTES, "%s", sender);
        return;
    }

    const uint64_t number = number_of_sender(sender);
    login_notes_put(number, sender);
    (void)snprintf(out, SENDER_BYTES, PREFIX "%016" PRIx64, number);
}

void pseudonym_resolve(char name[SENDER_BYTES]) {
    if (strncmp(name, PREFIX, strlen(PREFIX)) != 0) {
        return;
    }

    const uint64_t number = strtoull(name + strlen(PREFIX), NULL, 16);
    const struct pseudonym *known = table_find(&by_number, number);
    if (known != NULL) {
        memcpy(name, known->sender, sizeof known->sender);
        return;
    }

    char noted[SENDER_BYTES] = "";
    login_notes_get(number, noted);
    sender_normalize(noted, name);
    remember_sender(number, name);
}
