/* SPDX-License-Identifier: MIT */
/* Respell the domain of a sender: see spelling.h. */
#include "conf/base/spelling.h"

#include <idn2.h>
#include <string.h>

#include "conf/base/name.h"
#include "conf/base/sender.h"

enum { ASCII_MAX = 0x7f };

static bool is_ascii(const char *text) {
    while (*text != '\0' && (unsigned char)*text <= ASCII_MAX) {
        text++;
    }
    return *text == '\0';
}

/* @return NULL: it has none */
static const char *find_domain(const char *sender) {
    const char *at = strrchr(sender, '@');
    if (at != NULL) {
        return at + 1;
    }
    return name_is_pattern(sender) ? sender + strlen("*.") : NULL;
}

/* A longer A-label would not stay in a shortened name, or fit into a pattern. */
static void convert_to_ascii(char domain[SLOTSHARE_DOMAIN_MAX + 1]) {
    char ascii[SLOTSHARE_DOMAIN_MAX + 1];
    if (!is_ascii(domain) && name_normalize_domain(domain, ascii, SLOTSHARE_DOMAIN_MAX) > 0 &&
        strlen(ascii) < SENDER_DOMAIN_MAX) {
        memcpy(domain, ascii, strlen(ascii) + 1);
    }
}

static void convert_to_unicode(char domain[SLOTSHARE_DOMAIN_MAX + 1]) {
    char ascii[SLOTSHARE_DOMAIN_MAX + 1];
    char *unicode = NULL;

    if (name_normalize_domain(domain, ascii, SLOTSHARE_DOMAIN_MAX) > 0 &&
        idn2_to_unicode_8z8z(ascii, &unicode, /* flags = */ 0) == IDN2_OK && !is_ascii(unicode) &&
        strlen(unicode) <= SLOTSHARE_DOMAIN_MAX) {
        memcpy(domain, unicode, strlen(unicode) + 1);
    }
    idn2_free(unicode);
}

const char *spelling_of_sender(const char *sender, enum spelling spelling,
                               char buffer[SPELLING_BYTES]) {
    const char *given = find_domain(sender);
    if (spelling == SPELLING_AS_GIVEN || given == NULL ||
        strlen(sender) >= SPELLING_BYTES - SLOTSHARE_DOMAIN_MAX) {
        return sender;
    }

    char *end = stpcpy(buffer, sender);
    char *domain = buffer + (given - sender);
    while (end - domain > 1 && end[-1] == '.') {
        *--end = '\0';
    }

    if (spelling == SPELLING_ASCII) {
        convert_to_ascii(domain);
    } else if (spelling == SPELLING_UNICODE) {
        convert_to_unicode(domain);
    }
    return strcmp(buffer, sender) != 0 ? buffer : sender;
}

bool spelling_is_at_other_domain(const char *sender, const char *pattern) {
    char listed[SLOTSHARE_SENDER_MAX + 1];
    char original[SLOTSHARE_SENDER_MAX + 1];
    char name[SLOTSHARE_SENDER_MAX + 1];

    if (is_ascii(pattern) || !name_is_sender_pattern(pattern) ||
        name_normalize_listed_sender(pattern, listed) <= 0) {
        return false;
    }

    /* Guess what the sender was: remove the hash, and put the pattern's bytes back. */
    const char *at = strrchr(sender, '@');
    const bool may_be_cut = strlen(sender) >= SLOTSHARE_SENDER_MAX;
    if (may_be_cut || at == NULL || at - sender < SENDER_HASH_BYTES ||
        at[-SENDER_HASH_BYTES] != '~') {
        return false;
    }
    char *domain = mempcpy(original, sender, (size_t)(at - sender) - SENDER_HASH_BYTES);
    (void)stpcpy(domain, at);

    char *place = strstr(domain, listed + 1);
    if (place == NULL) {
        return false;
    }
    memcpy(place, pattern + 1, strlen(listed + 1));

    sender_normalize(original, name);
    return strchr(original, '_') == NULL && strcmp(name, sender) != 0;
}

bool spelling_is_spared_by_pause(const char *sender, const char *value) {
    char buffer[SPELLING_BYTES];
    return strchr(sender, '_') != NULL &&
           spelling_is_at_other_domain(sender, spelling_of_sender(value, SPELLING_UNICODE, buffer));
}

const char *spelling_with_escapes(const char *sender, char buffer[SPELLING_BYTES]) {
    enum { ESCAPE_LENGTH = sizeof "\\303" - 1 };
    if (is_ascii(sender) || strlen(sender) >= SPELLING_BYTES / ESCAPE_LENGTH) {
        return sender;
    }

    char *end = buffer;
    for (const char *next = sender; *next != '\0'; next++) {
        const unsigned byte = (unsigned char)*next;
        if (byte > ASCII_MAX) {
            end += snprintf(end, ESCAPE_LENGTH + 1, "\\%03o", byte);
        } else {
            *end++ = *next;
        }
    }
    *end = '\0';
    return buffer;
}
