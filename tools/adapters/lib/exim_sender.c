/* SPDX-License-Identifier: MIT */
/* Name the sender of a message of Exim: see exim_sender.h. */
#include "tools/adapters/lib/exim_sender.h"

#include <stdlib.h>

#include "conf/base/address_name.h"

enum { LOGIN_BYTES = 1024, ESCAPE_LENGTH = sizeof "\\303" - 1, OCTAL = 8 };

/* Exim writes each byte of a login that is not ASCII as an octal escape, as in j\303\274rgen. It
 * does not escape a backslash, so any other one stays, as in CORP\tom. */
static bool is_escape(const char *text) {
    return text[0] == '\\' && (text[1] == '2' || text[1] == '3') &&
           strspn(text + 1, "01234567") >= ESCAPE_LENGTH - 1;
}

void exim_sender_name(const char *author, char out[SLOTSHARE_SENDER_MAX + 1]) {
    char plain[LOGIN_BYTES];
    size_t length = 0;
    if (sender_is_address(author)) {
        const char *address = author + strlen(ENVELOPE_PREFIX);
        address_name_as_sender(address, SRS_UNREAD, /* is_forwarded = */ false, out);
        return;
    }

    for (const char *next = author; *next != '\0' && length < sizeof plain - 1; length++) {
        if (is_escape(next)) {
            const char digits[] = {next[1], next[2], next[3], '\0'};
            plain[length] = (char)strtol(digits, NULL, OCTAL);
            next += ESCAPE_LENGTH;
        } else {
            plain[length] = *next;
            next++;
        }
    }
    plain[length] = '\0';
    sender_normalize(plain, out);
}
