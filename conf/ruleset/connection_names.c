/* SPDX-License-Identifier: MIT */
/*
 * Prepare the names of a connection for a lookup in a rule set. The caller's `binding` is an
 * *identity*: a binding, then optionally ADDRESS_MARK and a source address, and then optionally a
 * comma and a sender. Each name is hashed as compile.c hashes the names of the rules.
 */
#include "conf/ruleset/connection_names.h"

#include <string.h>

#include "conf/base/local_user.h"
#include "conf/base/name.h"
#include "conf/ruleset/format.h"

static uint64_t hash_of_part(unsigned index, const struct name *name) {
    if (index == BINDING) {
        return hash_name(name->text, name->length);
    }
    return compiled_name_hash(name->text, name->length);
}

static void set_other_form(struct name *name, const char *form) {
    name->length = (uint32_t)(stpcpy(name->text, form) - name->text);
    name->hash = hash_of_part(SENDER, name);
}

/* @return the length of the name that the sender counts by */
static int set_sender(struct connection_names *names, const char *sender) {
    char *counted = names->part[SENDER].text;
    if (!sender_is_local_user(sender)) {
        return (int)(stpcpy(counted, sender) - counted);
    }

    const struct sender_forms forms = sender_forms(sender);
    set_other_form(&names->also_listed, forms.also);
    set_other_form(&names->listed_here, forms.here);
    return (int)(stpcpy(counted, forms.counted) - counted);
}

bool connection_names_normalize(struct connection_names *names,
                                const struct slotshare_connection *connection) {
    struct name *part = names->part;
    char *identity = part[BINDING].text;
    int length[NONE + 1] = {
        [BINDING] = name_normalize_identity(connection->binding, identity, SLOTSHARE_BINDING_MAX),
        [DOMAIN] =
            name_normalize_domain(connection->domain, part[DOMAIN].text, SLOTSHARE_DOMAIN_MAX),
        [HOST] = name_normalize_domain(connection->host, part[HOST].text, SLOTSHARE_DOMAIN_MAX)};

    /* Cut the sender off the identity. */
    char *comma = length[BINDING] > 0 ? strchr(identity, ',') : NULL;
    names->also_listed.length = 0;
    names->listed_here.length = 0;
    if (comma != NULL) {
        *comma = '\0';
        length[BINDING] = (int)(comma - identity);
        length[SENDER] = set_sender(names, comma + 1);
    }

    /* Then cut off the address, so that only the binding is left. */
    char *mark = length[BINDING] > 0 ? strchr(identity, *ADDRESS_MARK) : NULL;
    names->address = mark != NULL ? mark + 1 : "";
    if (mark != NULL) {
        *mark = '\0';
        length[BINDING] = (int)(mark - identity);
    }

    names->known = 0;
    part[NONE].text[0] = '\0';
    for (unsigned i = 0; i <= NONE; i++) {
        if (length[i] < 0) {
            return false;
        }

        part[i].length = (uint32_t)length[i];
        part[i].hash = length[i] == 0 ? 0 : hash_of_part(i, &part[i]);
        if (length[i] > 0) {
            names->known |= section_listed[i].part;
        }
    }
    return true;
}
