/* SPDX-License-Identifier: MIT */
/*
 * Make a receiver's reply safe to store. It can contain any bytes, and is later written to logs, to
 * terminals, and into the INI text of the overrides.
 */
#include "conf/backoff/policy.h"

#include <stdio.h>
#include <string.h>

/* Is the byte printable, and without a meaning in an INI file? */
static bool is_harmless(char byte) {
    return byte >= ' ' && byte <= '~' && strchr(";#\"", byte) == NULL;
}

void back_off_sanitize_reply(char *out, const char *reply) {
    size_t length = 0;
    for (; length < CONF_REPLY_MAX && reply[length] != '\0'; length++) {
        out[length] = reply[length];
        if (!is_harmless(out[length])) {
            out[length] = ' ';
        }
    }

    while (length > 0 && out[length - 1] == ' ') {
        length--;
    }
    out[length] = '\0';

    if (length == 0) {
        (void)snprintf(out, CONF_REPLY_MAX + 1, "?");
    }
}
