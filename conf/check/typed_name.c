/* SPDX-License-Identifier: MIT */
/* Read a name that an operator has typed: see typed_name.h. */
#include "conf/check/typed_name.h"

#include <string.h>
#include <strings.h>

#include "conf/base/address_name.h"
#include "conf/base/local_user.h"
#include "conf/base/next_hop.h"
#include "conf/base/parser.h"
#include "conf/base/passwd_file.h"

#define BLANKS " \t\r\n"

static bool has_prefix(const char *text, const char *prefix) {
    return strncasecmp(text, prefix, strlen(prefix)) == 0;
}

/* ---- senders ---- */

/* @param name  "", or one that the list has: do nothing */
static void add_sender(struct typed_name *out, const char *name, bool is_unlikely) {
    if (*name == '\0' || out->senders == TYPED_SENDERS_MAX) {
        return;
    }
    for (size_t i = 0; i < out->senders; i++) {
        if (strcmp(out->sender[i].name, name) == 0) {
            return;
        }
    }

    struct typed_sender *added = &out->sender[out->senders++];
    *added = (struct typed_sender){.kind = sender_kind_of(name), .is_unlikely = is_unlikely};
    const bool has_number = added->kind == SENDER_USER && *out->number != '\0';
    (void)stpcpy(added->name, name);
    (void)stpcpy(added->here, has_number ? out->number : name);
    local_user_add_name(added->here);
}

/* Counters show a name in lower case, so accept any case. @return false: there is no such user */
static bool set_user_by_name(struct typed_name *out, const char *name) {
    struct passwd_user user;
    const long number =
        passwd_file_find_name(name, &user) ? (long)user.number : sender_find_user(name);
    if (number < 0) {
        return false;
    }

    char named[SLOTSHARE_SENDER_MAX + 1];
    (void)snprintf(out->number, sizeof out->number, USER_PREFIX "%ld", number);
    memcpy(named, out->number, sizeof named);
    local_user_add_name(named);
    memcpy(out->other, sender_forms(named).counted, sizeof out->other);
    return true;
}

/* Add the login and the address, or the pattern, in each other spelling. */
static void add_other_spellings(struct typed_name *out) {
    for (enum spelling spelling = 0; spelling < SPELLINGS; spelling++) {
        char buffer[SPELLING_BYTES];
        char name[SLOTSHARE_SENDER_MAX + 1];
        const char *text = spelling_of_sender(out->bare, spelling, buffer);
        const bool is_escaped = spelling >= SPELLING_ESCAPED;
        if (text != buffer || name_normalize_listed_sender(text, name) <= 0) {
            continue;
        }

        if (*out->login != '\0' || name_is_sender_pattern(out->other)) {
            add_sender(out, name, /* is_unlikely = */ is_escaped);
        }
        if (sender_is_address(out->other) && !is_escaped) {
            address_name_as_sender(text, SRS_ANY, /* is_forwarded = */ false, name);
            add_sender(out, name, /* is_unlikely = */ false);
        }
    }
}

static void add_user_of_other_hosts(struct typed_name *out) {
    char user[SLOTSHARE_SENDER_MAX + 1];
    const int length = snprintf(user, sizeof user, USER_PREFIX "%s", out->login);

    if (length < (int)sizeof user && sender_names_user(user)) {
        add_sender(out, user, /* is_unlikely = */ true);
    }
}

/* Set `other` and `envelope`. @param name  out->text, normalized */
static void read_other_sender(struct typed_name *out, const char *name) {
    const enum sender_kind kind = sender_kind_of(name);
    char respelled[SPELLING_BYTES];

    if (kind == SENDER_ADDRESS || kind == SENDER_USER) {
        out->bare = strchr(out->text, ':') + 1;
    }

    if (kind == SENDER_DOMAIN) {
        const char *ascii = spelling_of_sender(out->text, SPELLING_ASCII, respelled);
        (void)stpcpy(out->other, name);
        if (name_normalize_listed_sender(ascii, out->envelope) <= 0) {
            (void)stpcpy(out->envelope, name);
        }
    } else if (kind != SENDER_USER && strchr(out->text, '@') != NULL) {
        address_name_as_sender(out->bare, SRS_ANY, /* is_forwarded = */ false, out->other);
        address_name(out->bare, out->envelope);
    } else if (kind == SENDER_LOGIN) {
        (void)set_user_by_name(out, out->bare);
    } else if (!sender_names_user(out->text)) {
        memcpy(out->other, sender_forms(name).counted, sizeof out->other);
    } else if (!set_user_by_name(out, out->bare)) {
        (void)stpcpy(out->other, name);
        out->is_unknown_user = true;
    }
}

/* Return "Bob <bob@a.example>" as bob@a.example, and "@a.example" as *@a.example. */
static const char *rewrite_usual_forms(const char *text, char buffer[SPELLING_BYTES]) {
    const size_t length = strlen(text);
    const char *bracket = strchr(text, '<');

    if (length + 1 >= SPELLING_BYTES) {
        return text;
    }
    if (*text == '@') {
        (void)stpcpy(stpcpy(buffer, "*"), text);
        return buffer;
    }
    if (bracket != NULL && text[length - 1] == '>' && strchr(bracket, '@') != NULL) {
        stpcpy(buffer, bracket + 1)[-1] = '\0';
        return buffer;
    }
    return text;
}

/* Taken for one login, such a list would match no mail. */
static bool is_list_of_addresses(const char *text) {
    return strpbrk(text, "," BLANKS) != NULL && strchr(text, '@') != strrchr(text, '@');
}

/* Set `text`, `bare` and `is_by_address`. @return `text` without TYPED_ADDRESS */
static const char *read_prefixes(struct typed_name *out, const char *text) {
    if (has_prefix(text, TYPED_LOGIN)) {
        out->text = text;
        out->bare = text + strlen(TYPED_LOGIN);
        return text;
    }

    out->is_by_address = has_prefix(text, TYPED_ADDRESS) && strchr(text, '@') != NULL;
    if (out->is_by_address) {
        text += strlen(TYPED_ADDRESS);
    }
    out->text = rewrite_usual_forms(text, out->rewritten);
    out->bare = out->text;
    return text;
}

/* A program can pass all of "Bob <bob@a.example>" as its sender. */
static void add_login_with_display_name(struct typed_name *out, const char *text) {
    char name[SLOTSHARE_SENDER_MAX + 1];
    const bool has_display_name = out->text != text && *text != '<' && *text != '@';

    if (has_display_name && *out->login != '\0' && name_normalize_listed_sender(text, name) > 0) {
        memcpy(out->displayed, name, sizeof name);
        add_sender(out, name, /* is_unlikely = */ true);
    }
}

static void read_senders(struct typed_name *out, const char *typed) {
    char name[SLOTSHARE_SENDER_MAX + 1];
    const bool is_only_login = has_prefix(typed, TYPED_LOGIN);
    const char *text = read_prefixes(out, typed);

    if (name_normalize_listed_sender(out->bare, name) <= 0) {
        return;
    }
    if (!is_only_login && is_list_of_addresses(out->text)) {
        return;
    }

    if (sender_kind_of(name) == SENDER_LOGIN) {
        memcpy(out->login, name, sizeof name);
    }
    if (!is_only_login) {
        read_other_sender(out, name);
    }

    add_sender(out, out->login, /* is_unlikely = */ false);
    add_sender(out, out->other, /* is_unlikely = */ false);
    add_other_spellings(out);
    if (!is_only_login && *out->other == '\0') {
        add_user_of_other_hosts(out);
    }
    add_login_with_display_name(out, text);
}

/* ---- sections and receivers ---- */

static bool is_named_section(const struct conf_limit *limit, const char *name) {
    return (limit->scope == SLOTSHARE_SCOPE_LIMIT || limit->scope == SLOTSHARE_SCOPE_BINDING) &&
           strcasecmp(limit->binding, name) == 0;
}

/* @param conf  can be NULL */
static const struct conf_limit *find_limit(const struct conf *conf, const char *name) {
    return conf != NULL ? section_find_named(conf, conf->limits, name) : NULL;
}

static void read_section(struct typed_name *out, const char *name) {
    for (size_t i = 0; out->conf != NULL && i < out->conf->limits; i++) {
        const struct conf_limit *limit = &out->conf->limit[i];
        if (!is_named_section(limit, name)) {
            continue;
        }

        const bool is_exact = strcmp(limit->binding, name) == 0;
        const bool is_another = *out->section != '\0' && strcmp(out->section, limit->binding) != 0;
        out->fits_several_sections = !is_exact && (out->fits_several_sections || is_another);
        out->section = limit->binding;
        if (is_exact) {
            break;
        }
    }

    if (out->fits_several_sections) {
        out->section = "";
    }
    out->limit = find_limit(out->conf, out->section);
}

/* Return whether a text is ":25", or can also be a service, as in ":submission". */
static bool is_port(const char *text, bool can_be_service) {
    const char *valid = can_be_service ? "0123456789abcdefghijklmnopqrstuvwxyz-" : "0123456789";
    return *text == ':' && text[1] != '\0' && text[1 + strspn(text + 1, valid)] == '\0';
}

const char *typed_name_strip_relay(const char *text, char buffer[SPELLING_BYTES]) {
    if (text == NULL || strlen(text) >= SPELLING_BYTES) {
        return text;
    }

    const struct next_hop hop = next_hop_split(text);
    const bool has_port = is_port(hop.rest, hop.is_host);
    const bool has_dot = strcspn(hop.name, ".:") < hop.length; /* or it is an IPv6 address */
    const bool is_relay = hop.is_host ? has_port || *hop.rest == '\0' : has_port && has_dot;
    if (hop.length == 0 || !is_relay) {
        return text;
    }

    (void)stpcpy(mempcpy(buffer, hop.name, hop.length), has_dot ? "" : ".");
    return buffer;
}

bool typed_name_read_receiver(const char *text, char out[SLOTSHARE_DOMAIN_MAX + 1]) {
    char buffer[SPELLING_BYTES];

    if (strchr(text, '@') != NULL || name_normalize_domain(typed_name_strip_relay(text, buffer),
                                                           out, SLOTSHARE_DOMAIN_MAX) < 0) {
        *out = '\0';
    }
    return *out != '\0';
}

/* Read each part of out->counter as if it were typed alone. */
static void read_parts_of_counter(struct typed_name *out) {
    struct slotshare_connection *names = &out->counter.connection;
    const char **receiver = names->host != NULL ? &names->host : &names->domain;

    if (out->counter.limit != NULL) {
        read_section(out, out->counter.limit);
    }
    if (out->limit != NULL) {
        out->counter.limit = out->section;
    }

    if (*receiver != NULL && typed_name_read_receiver(*receiver, out->receiver)) {
        *receiver = out->receiver;
    }
}

static const char *trim(const char *text, char buffer[SPELLING_BYTES]) {
    const char *start = text + strspn(text, BLANKS);
    size_t length = strlen(start);

    while (length > 0 && strchr(BLANKS, start[length - 1]) != NULL) {
        length--;
    }
    if (length >= SPELLING_BYTES || has_prefix(text, TYPED_LOGIN)) {
        return text;
    }
    *(char *)mempcpy(buffer, start, length) = '\0';
    return buffer;
}

void typed_name_read(const char *text, const struct conf *conf, const struct conf *providers,
                     struct typed_name *out) {
    *out = (struct typed_name){.section = "", .conf = conf, .providers = providers};
    out->whole = text = trim(text, out->trimmed);

    const bool has_parts = name_split_counter(text, &out->counter);
    const char *identity = out->counter.connection.binding;
    const bool is_of_sender =
        has_parts && out->counter.limit != NULL && identity != NULL && *identity == ',';
    read_senders(out, is_of_sender ? identity + 1 : text);

    out->is_counter =
        is_of_sender || (has_parts && !out->is_by_address && strchr(text, ':') != NULL);
    if (out->is_counter) {
        read_parts_of_counter(out);
        return;
    }

    read_section(out, text);
    if (typed_name_read_receiver(*text == '@' ? text + 1 : text, out->receiver) &&
        *out->section == '\0') {
        out->whole = typed_name_strip_relay(text, out->relay);
        out->is_host = *text == '[' && out->whole != text;
    }
    out->provider = find_limit(providers, out->receiver);
}

bool typed_name_read_sender(const char *text, struct typed_name *out) {
    typed_name_read(text, /* conf = */ NULL, /* providers = */ NULL, out);
    return out->senders > 0;
}

bool typed_name_is_only_sender(const struct typed_name *typed) {
    const bool is_prefixed = typed->bare != typed->text;
    const bool is_address = strchr(typed->whole, '@') != NULL && *typed->receiver == '\0';

    return !typed->is_counter && *typed->section == '\0' && (is_prefixed || is_address);
}
