/* SPDX-License-Identifier: MIT */
/* Match a typed name against what exists: see name_fit.h. */
#include "conf/check/name_fit.h"

#include <ctype.h>
#include <string.h>
#include <strings.h>

#include "conf/base/address_name.h"
#include "conf/base/local_user.h"
#include "conf/base/parser.h"

static bool section_covers(const struct conf *conf, const struct conf_limit *limit,
                           const char *domain, const char *host) {
    const bool names_receiver = *limit->name != '\0' || (limit->listed & CONF_PART_RECEIVER) != 0;
    return names_receiver && section_matches_receiver(conf, limit, domain, host);
}

bool typed_name_is_listed_receiver(const struct typed_name *typed) {
    for (size_t i = 0; typed->conf != NULL && i < typed->conf->limits; i++) {
        if (section_covers(typed->conf, &typed->conf->limit[i], typed->receiver, typed->receiver)) {
            return true;
        }
    }
    return false;
}

bool typed_name_means_sender(const struct typed_name *typed, const char *sender) {
    for (size_t i = 0; i < typed->senders; i++) {
        const struct typed_sender *meant = &typed->sender[i];
        if (strcmp(meant->name, sender) == 0 ||
            (meant->kind == SENDER_USER &&
             strcmp(sender_forms(meant->here).counted, sender) == 0)) {
            return true;
        }
    }
    return *sender != '\0' && strcmp(typed->number, sender) == 0;
}

static bool has_control_character(const char *text) {
    while (*text != '\0' && !iscntrl((unsigned char)*text)) {
        text++;
    }
    return *text != '\0';
}

/* Return whether a text is what `sender` was before it lost its letters. */
static bool is_original_of(const char *text, const char *sender) {
    char name[SLOTSHARE_SENDER_MAX + 1];

    return strcasecmp(text, sender) != 0 && !has_control_character(text) &&
           name_normalize_listed_sender(text, name) > 0 && strcmp(name, sender) == 0;
}

struct spelled_sender typed_name_spell_sender(const struct typed_name *typed, const char *sender) {
    const char *prefix = sender_is_address(sender) ? ENVELOPE_PREFIX : "";
    struct spelled_sender out;

    for (enum spelling spelling = 0; typed->senders > 0 && spelling < SPELLINGS; spelling++) {
        char buffer[SPELLING_BYTES];
        const int length = snprintf(out.text, sizeof out.text, "%s%s", prefix,
                                    spelling_of_sender(typed->bare, spelling, buffer));
        if (length < (int)sizeof out.text && is_original_of(out.text, sender)) {
            return out;
        }
    }

    memcpy(out.text, sender_forms(sender).counted, sizeof out.text);
    return out;
}

static bool is_same_part(const char *part, const char *name) {
    return part != NULL && strcmp(part, name) == 0;
}

static bool is_left_out_or_same(const char *typed, const char *part) {
    return typed == NULL || is_same_part(part, typed);
}

/* A typed counter can leave out parts, and the unit. */
static enum name_fit fit_of_typed_counter(const struct typed_name *typed,
                                          const struct name_parts *counter) {
    const struct name_parts *wanted = &typed->counter;
    const struct slotshare_connection *names = &counter->connection;

    if (!is_left_out_or_same(wanted->limit, counter->limit) ||
        !is_left_out_or_same(wanted->connection.domain, names->domain) ||
        !is_left_out_or_same(wanted->connection.host, names->host) ||
        (wanted->option != CONF_OPEN && wanted->option != counter->option)) {
        return FIT_NONE;
    }
    if (is_left_out_or_same(wanted->connection.binding, names->binding)) {
        return FIT_PART;
    }
    return typed_name_means_sender(typed, identity_split(names->binding).sender) ? FIT_SENDER
                                                                                 : FIT_NONE;
}

bool typed_name_means_section(const struct typed_name *typed, const char *part) {
    if (*typed->section != '\0') {
        return is_same_part(part, typed->section);
    }
    return part != NULL && *part != '\0' && strcasecmp(part, typed->whole) == 0;
}

static bool provider_lists(const struct typed_name *typed, uint8_t part, const char *name) {
    return typed->provider != NULL && name != NULL &&
           section_lists_name(typed->providers, typed->provider, part, name);
}

static bool counter_covers(const struct typed_name *typed, const struct name_parts *counter,
                           const char *host) {
    const struct slotshare_connection *names = &counter->connection;

    if ((names->domain != NULL && !name_pattern_covers(names->domain, typed->receiver)) ||
        (names->host != NULL && !name_pattern_covers(names->host, host))) {
        return false;
    }
    if (names->domain != NULL || names->host != NULL) {
        return true;
    }

    if (counter->limit == NULL || typed->conf == NULL) {
        return false;
    }
    const struct conf_limit *limit =
        section_find_named(typed->conf, typed->conf->limits, counter->limit);
    return limit != NULL && section_covers(typed->conf, limit, typed->receiver, host);
}

enum name_fit typed_name_fit(const struct typed_name *typed, const char *mx_host,
                             const char *counter) {
    struct name_parts parts;
    const struct slotshare_connection *names = &parts.connection;

    if (strcmp(typed->whole, counter) == 0) {
        return FIT_WHOLE;
    }
    if (!name_split_counter(counter, &parts)) {
        return FIT_NONE;
    }
    if (typed->is_counter) {
        return fit_of_typed_counter(typed, &parts);
    }

    const struct identity from = identity_split(names->binding);
    const bool has_receiver = *typed->receiver != '\0';
    const bool is_global = strncasecmp(counter, "global", strlen("global")) == 0;
    if (typed_name_means_section(typed, is_global ? "global" : parts.limit) ||
        typed_name_means_section(typed, from.binding)) {
        return FIT_PART;
    }
    if (has_receiver && (is_same_part(names->domain, typed->receiver) ||
                         is_same_part(names->host, typed->receiver) ||
                         is_same_part(from.address, typed->receiver))) {
        return FIT_PART;
    }
    if (*from.sender != '\0') {
        return typed_name_means_sender(typed, from.sender) ? FIT_SENDER : FIT_NONE;
    }
    if (provider_lists(typed, CONF_PART_HOST, names->host) ||
        provider_lists(typed, CONF_PART_DOMAIN, names->domain)) {
        return FIT_PROVIDER;
    }

    const char *host = mx_host != NULL ? mx_host : typed->receiver;
    return has_receiver && counter_covers(typed, &parts, host) ? FIT_COVERED : FIT_NONE;
}
