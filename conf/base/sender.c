/* SPDX-License-Identifier: MIT */
/* Give a sender its one spelling: see sender.h. */
#include "conf/base/sender.h"

#include "base/macros.h"
#include "conf/base/name.h"

enum { RESPELLED_BYTES = 1024 }; /* no mail server passes a longer sender */

static bool is_ascii(const char *text) {
    enum { ASCII_MAX = 0x7f };
    while (*text != '\0' && (unsigned char)*text <= ASCII_MAX) {
        text++;
    }
    return *text == '\0';
}

/* Drop the final dots of a sender's domain, and convert an international one to its A-label.
 * @return `buffer`, or `sender` if that needs no change */
static const char *respell_domain(const char *sender, char buffer[RESPELLED_BYTES]) {
    const char *at = strrchr(sender, '@');
    size_t length = strlen(sender);
    if (at == NULL || (is_ascii(at) && sender[length - 1] != '.') ||
        length >= RESPELLED_BYTES - SENDER_DOMAIN_MAX) {
        return sender;
    }

    memcpy(buffer, sender, length + 1);
    char *domain = buffer + (at - sender) + 1;
    while (buffer[length - 1] == '.' && buffer + length - 1 > domain) {
        buffer[--length] = '\0';
    }

    /* A longer A-label would not stay in a shortened name, or fit into a pattern. */
    char ascii[SLOTSHARE_DOMAIN_MAX + 1];
    if (!is_ascii(domain) && name_normalize_domain(domain, ascii, SLOTSHARE_DOMAIN_MAX) > 0 &&
        strlen(ascii) < SENDER_DOMAIN_MAX) {
        memcpy(domain, ascii, strlen(ascii) + 1);
    }
    return buffer;
}

void sender_normalize(const char *in, char out[SLOTSHARE_SENDER_MAX + 1]) {
    enum { HASH_BYTES = sizeof "~01234567" - 1 };
    static const char plain[] = "abcdefghijklmnopqrstuvwxyz0123456789@._-+=:~/";
    char respelled[RESPELLED_BYTES];
    in = respell_domain(in, respelled);

    const size_t length = strlen(in);
    const char *at = strrchr(in, '@');
    const size_t tail = at != NULL && strlen(at) <= SENDER_DOMAIN_MAX ? strlen(at) : 0;
    uint32_t hash = 2166136261U; /* FNV-1a */
    bool is_plain = length <= SLOTSHARE_SENDER_MAX;
    char domain[SENDER_DOMAIN_MAX + 1] = "";

    memset(out, 0, SLOTSHARE_SENDER_MAX + 1);
    for (size_t i = 0; i < length; i++) {
        const char lower = (char)(in[i] >= 'A' && in[i] <= 'Z' ? in[i] - 'A' + 'a' : in[i]);
        const char shown = (char)(strchr(plain, lower) != NULL ? lower : '_');
        hash = (uint32_t)((uint64_t)(hash ^ (unsigned char)lower) * 16777619U);
        is_plain = is_plain && shown == lower;
        if (i < SLOTSHARE_SENDER_MAX) {
            out[i] = shown;
        }
        if (i >= length - tail) {
            domain[i - (length - tail)] = shown;
        }
    }

    if (!is_plain) {
        const size_t room = SLOTSHARE_SENDER_MAX - HASH_BYTES - tail;
        const size_t kept = MIN(length - tail, room);
        (void)snprintf(out + kept, HASH_BYTES + 1, "~%08x", hash);
        memcpy(out + kept + HASH_BYTES, domain, tail + 1);
    }
}
