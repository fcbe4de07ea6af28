/* SPDX-License-Identifier: MIT */
/* Turn an envelope sender into its name: see address_name.h. */
#include "conf/base/address_name.h"

#include <ctype.h>
#include <strings.h>

#include "base/macros.h"
#include "conf/base/spelling.h"

enum { USER_MAX = 64, DOMAIN_MAX = 255, ADDRESS_BYTES = 1024 };

/* Remove the quotes and backslashes of a quoted user, as in "bob"@a.example. Postfix stores an
 * address without them, and other mail servers as the client has written it. A long user is cut,
 * so that the domain fits.
 * @return `buffer`, or `address` if that is not quoted */
static const char *unquote(const char *address, char buffer[ADDRESS_BYTES]) {
    enum { USER_ROOM = ADDRESS_BYTES - sizeof "@" - DOMAIN_MAX };
    const char *at = strrchr(address, '@');
    size_t length = 0;
    if (strchr(address, '"') == NULL) {
        return address;
    }

    for (const char *next = address; *next != '\0' && length < ADDRESS_BYTES - 1; next++) {
        if (*next == '"') {
            continue;
        }
        if (*next == '\\' && next[1] != '\0') {
            next++;
        }
        if (length < USER_ROOM || at == NULL || next >= at) {
            buffer[length++] = *next;
        }
    }
    buffer[length] = '\0';
    return buffer;
}

enum { SRS_TAG_BYTES = sizeof "SRS0" - 1 };

bool address_is_srs(const char *address) {
    return (strncasecmp(address, "SRS0", SRS_TAG_BYTES) == 0 ||
            strncasecmp(address, "SRS1", SRS_TAG_BYTES) == 0) &&
           strspn(address + SRS_TAG_BYTES, "=+-") > 0;
}

/* A forwarder that uses the Sender Rewriting Scheme (SRS) wraps the original sender in an address
 * of its own. That has one of these forms, in which the first separator can also be '+' or '-':
 *
 *     SRS0=HASH=TIME=DOMAIN=USER@FORWARDER
 *     SRS1=HASH=HOST==HASH=TIME=DOMAIN=USER@FORWARDER
 *
 * @return the address from DOMAIN on; NULL: it is no SRS address */
static const char *find_original_in_srs(const char *address) {
    if (!address_is_srs(address)) {
        return NULL;
    }

    /* Skip the fields before the domain. None is empty, so "==" is one separator. */
    enum { SRS0_FIELDS = 2, SRS1_FIELDS = 4 };
    const int fields = address[SRS_TAG_BYTES - 1] == '0' ? SRS0_FIELDS : SRS1_FIELDS;
    const char *separator = address + SRS_TAG_BYTES;
    for (int field = 0; field < fields && separator != NULL; field++) {
        if (separator[1] == '\0') {
            return NULL;
        }
        separator = strchr(separator + 2, '=');
    }

    if (separator == NULL || strchr(separator + 1, '=') == NULL) {
        return NULL;
    }
    return separator + 1;
}

static bool is_batv_tag(const char *text, size_t length) {
    enum { TAG_MIN = 9, TAG_MAX = 10 }; /* a key, a day and a hash; some leave out the key */
    return length >= TAG_MIN && length <= TAG_MAX && isdigit((unsigned char)text[0]) &&
           strspn(text, "0123456789abcdefABCDEF") >= length;
}

/* Bounce Address Tag Validation (BATV) signs an envelope sender, in one of these forms:
 *
 *     prvs=TAG=USER@DOMAIN
 *     prvs=USER=TAG@DOMAIN     from an early draft
 *     btv1==TAG==USER@DOMAIN   Barracuda's
 *
 * @return the user from USER on; `user` itself if it has none of them */
static const char *skip_batv_tag(const char *user) {
    enum { PREFIX_BYTES = sizeof "prvs=" - 1 };
    const bool is_prvs = strncasecmp(user, "prvs=", PREFIX_BYTES) == 0;
    if (!is_prvs && strncasecmp(user, "btv1=", PREFIX_BYTES) != 0) {
        return user;
    }

    const char *first = user + PREFIX_BYTES + strspn(user + PREFIX_BYTES, "=");
    const size_t first_length = strcspn(first, "=@");
    if (first[first_length] != '=') {
        return user;
    }

    const char *second = first + first_length + strspn(first + first_length, "=");
    const bool ends_in_tag =
        !is_batv_tag(first, first_length) && is_batv_tag(second, strcspn(second, "@"));
    return ends_in_tag ? first : second;
}

/* Write the name as it is before sender_normalize(). */
static void format_name(const char *address, enum srs_trust trust, bool is_forwarded,
                        bool reads_batv, char name[ADDRESS_BYTES]) {
    if (address[0] == '\0') {
        name[0] = '\0';
        return;
    }

    const char *original = trust != SRS_UNREAD ? find_original_in_srs(address) : NULL;
    const char *at = strrchr(address, '@');
    const char *user = address;
    const char *domain = at != NULL ? at + 1 : "";
    const char *suffix = is_forwarded ? ".forwarded" : "";
    size_t domain_length = strlen(domain);

    if (original != NULL) {
        domain = original;
        domain_length = strcspn(original, "=");
        user = original + domain_length + 1;

        const bool is_own_srs = trust == SRS_OWN && address[strlen("SRS")] == '0';
        if (!is_own_srs && trust != SRS_ANY) {
            suffix = ".srs";
        }
    }

    if (reads_batv) {
        user = skip_batv_tag(user);
    }

    const size_t user_length = strcspn(user, "+=@");
    (void)snprintf(name, ADDRESS_BYTES, ENVELOPE_PREFIX "%.*s%s%.*s%s",
                   (int)MIN(user_length, (size_t)USER_MAX), user, at != NULL ? "@" : "",
                   (int)MIN(domain_length, (size_t)DOMAIN_MAX), domain, suffix);
}

void address_name_as_sender(const char *address, enum srs_trust trust, bool is_forwarded,
                            char out[SLOTSHARE_SENDER_MAX + 1]) {
    char name[ADDRESS_BYTES];
    format_name(address, trust, is_forwarded, /* reads_batv = */ false, name);
    sender_normalize(name, out);
}

void address_name(const char *address, char out[SLOTSHARE_SENDER_MAX + 1]) {
    char unquoted[ADDRESS_BYTES] = "";
    char name[ADDRESS_BYTES];
    char respelled[SPELLING_BYTES];

    format_name(unquote(address, unquoted), SRS_ANY, /* is_forwarded = */ false,
                /* reads_batv = */ true, name);
    sender_normalize(spelling_of_sender(name, SPELLING_ASCII, respelled), out);
}
