/* SPDX-License-Identifier: MIT */
/* Before each recipient, a queue file has the address that the client has named (RECORD_ORIGINAL).
 * Behind a content filter, the filter is that client, and the first address is left only in the
 * parameter ORCPT of RFC 3461. */
#include "tools/adapters/postfix/lib/aliases.h"

#include <string.h>
#include <strings.h>

#include "tools/adapters/postfix/lib/records.h"

#define ORCPT "dsn_orig_rcpt="

enum { RECIPIENTS_READ = 100 }; /* each delivery of a long list reads them again */

/* What the recipients so far have shown. */
struct recipients {
    unsigned aliased, direct;
    bool has_several_domains;
    char domain[TEXT_MAX + 1]; /* of the last original address */
};

/* @param original  "": unknown */
static void add_recipient(struct recipients *seen, const char *original, const char *recipient) {
    const char *named = original[0] != '\0' ? original : recipient;
    const char *at = strrchr(named, '@');
    const char *domain = at != NULL ? at : "";

    if (seen->aliased + seen->direct > 0 && strcasecmp(domain, seen->domain) != 0) {
        seen->has_several_domains = true;
    }
    memcpy(seen->domain, domain, strlen(domain) + 1);

    if (strcasecmp(named, recipient) != 0) {
        seen->aliased++;
    } else {
        seen->direct++;
    }
}

/* @return the address in an attribute "dsn_orig_rcpt=TYPE;ADDRESS"; NULL: it is another one */
static const char *address_in_orcpt(const char *attribute) {
    const char *semicolon = strchr(attribute, ';');
    const bool is_orcpt = strncmp(attribute, ORCPT, strlen(ORCPT)) == 0 && semicolon != NULL;
    return is_orcpt ? semicolon + 1 : NULL;
}

bool aliases_forward_message(int queue_file, bool has_passed_filter) {
    struct reader in = {.fd = queue_file};
    struct recipients seen = {0};
    char original[TEXT_MAX + 1] = "";
    char before_filter[TEXT_MAX + 1] = "";

    while (seen.aliased + seen.direct < RECIPIENTS_READ && records_read_next(&in) &&
           in.type != RECORD_MESSAGE) {
        const char *orcpt = in.type == RECORD_ATTRIBUTE ? address_in_orcpt(in.text) : NULL;

        if (orcpt != NULL && has_passed_filter) {
            memcpy(before_filter, orcpt, strlen(orcpt) + 1);
        } else if (in.type == RECORD_ORIGINAL) {
            memcpy(original, in.text, sizeof original);
        } else if (in.type == RECORD_RECIPIENT || in.type == RECORD_DELIVERED) {
            const bool is_unchanged_here = strcasecmp(original, in.text) == 0;
            add_recipient(&seen, is_unchanged_here ? before_filter : original, in.text);
            original[0] = '\0';
            before_filter[0] = '\0';
        }
    }
    return seen.aliased > 0 && (seen.direct == 0 || !seen.has_several_domains);
}
