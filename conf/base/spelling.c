/* SPDX-License-Identifier: MIT */
/* Respell a sender: see spelling.h. */
#include "conf/base/spelling.h"

#include <idn2.h>
#include <string.h>

#include "base/macros.h"
#include "conf/base/local_user.h"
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

static const char *respell_domain(const char *sender, enum spelling spelling,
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

static const char *add_escapes(const char *sender, char buffer[SPELLING_BYTES]) {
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

const char *spelling_of_sender(const char *sender, enum spelling spelling,
                               char buffer[SPELLING_BYTES]) {
    if (spelling < SPELLING_ESCAPED) {
        return respell_domain(sender, spelling, buffer);
    }

    char unicode[SPELLING_BYTES];
    const char *plain =
        spelling == SPELLING_ESCAPED ? sender : respell_domain(sender, SPELLING_UNICODE, unicode);
    return add_escapes(plain, buffer) == buffer ? buffer : sender;
}

bool spelling_is_international(const char *sender) {
    char buffer[SPELLING_BYTES];
    const char *domain = find_domain(sender);

    if (domain == NULL || (is_ascii(domain) && strcasestr(domain, A_LABEL_PREFIX) == NULL)) {
        return false;
    }
    return !is_ascii(find_domain(respell_domain(sender, SPELLING_UNICODE, buffer)));
}

/* Guess what the sender was: remove the hash, and put the pattern's bytes back. Return whether the
 * hash proves that wrong. A name without a hash has lost no byte, so its '_' was one. */
static bool hash_is_of_other_domain(const char *sender, const char *unicode, const char *listed) {
    char original[SLOTSHARE_SENDER_MAX + 1];
    char name[SLOTSHARE_SENDER_MAX + 1];
    const char *at = strrchr(sender, '@');
    const bool may_be_cut = strlen(sender) >= SLOTSHARE_SENDER_MAX;

    if (may_be_cut) {
        return false;
    }
    if (at == NULL || at - sender < SENDER_HASH_BYTES || at[-SENDER_HASH_BYTES] != '~') {
        return true;
    }

    char *domain = mempcpy(original, sender, (size_t)(at - sender) - SENDER_HASH_BYTES);
    char *end = stpcpy(domain, at);

    const size_t length = strlen(listed + 1);
    if (length > (size_t)(end - domain)) {
        return false;
    }
    memcpy(end - length, unicode + 1, length);

    sender_normalize(original, name);
    return strchr(original, '_') == NULL && strcmp(name, sender) != 0;
}

enum domain_fit spelling_compare_domain(const char *sender, const char *pattern) {
    char buffer[SPELLING_BYTES];
    char listed[SLOTSHARE_SENDER_MAX + 1];

    if (!name_is_sender_pattern(pattern) || strchr(sender, '_') == NULL ||
        !spelling_is_international(pattern)) {
        return DOMAIN_UNRELATED;
    }

    const char *unicode = respell_domain(pattern, SPELLING_UNICODE, buffer);
    if (name_normalize_listed_sender(unicode, listed) <= 0 ||
        !sender_is_listed_as(sender, listed)) {
        return DOMAIN_UNRELATED;
    }
    return hash_is_of_other_domain(sender, unicode, listed) ? DOMAIN_LOOK_ALIKE : DOMAIN_MEANT;
}

bool spelling_is_look_alike(const char *sender, const char *listed,
                            const struct listed_names *names) {
    enum domain_fit best = DOMAIN_UNRELATED;
    if (!name_is_sender_pattern(listed) || strchr(listed, '_') == NULL) {
        return false;
    }

    for (uint32_t i = 0; i < names->count; i++) {
        char pattern[SLOTSHARE_SENDER_MAX + 1];
        if (names->read(names, names->first + i, pattern)) {
            const enum domain_fit fit = spelling_compare_domain(sender, pattern);
            best = MAX(best, fit);
        }
    }
    return best == DOMAIN_LOOK_ALIKE;
}
