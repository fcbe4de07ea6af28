/* SPDX-License-Identifier: MIT */
/*
 * Our Lua module writes the binding, domain and hosts of a connection into the name of its lease or
 * throttle. This file parses such a name, and makes its parts fit for the library:
 *
 *     slotshare binding=ip1 domain=example.net host=(mx1|mx2).example.net idle=2
 */
#include "tools/adapters/socket/kumomta/lease_name.h"

#include <stdio.h>
#include <string.h>

#include "tools/adapters/lib/key_value.h"
#include "tools/adapters/socket/kumomta/site_pattern.h"

/* A source can have any name, but a binding cannot. So shorten the name, and replace blanks,
 * control characters, quotes and commas. */
const char *kumomta_binding_of_source(char *text) {
    if (text == NULL) {
        return NULL;
    }

    text[strnlen(text, SLOTSHARE_BINDING_MAX)] = '\0';
    for (char *c = text; *c != '\0'; c++) {
        if ((unsigned char)*c <= ' ' || strchr("\",\177", *c) != NULL) {
            *c = '_';
        }
    }
    return text;
}

const char *kumomta_domain_without_port(char *text) {
    if (text != NULL) {
        site_drop_port(text);
    }
    return text;
}

/* KumoMTA names the site of a queue with another protocol after the queue. */
static bool is_non_smtp_queue(const struct lease_name *name) {
    static const char *const endings[] = {".kumomta.internal", ".tsa.kumomta", ".log_hook"};
    const size_t length = name->site != NULL ? strlen(name->site) : 0;

    for (size_t i = 0; i < sizeof endings / sizeof *endings; i++) {
        if (length > strlen(endings[i]) &&
            strcmp(name->site + length - strlen(endings[i]), endings[i]) == 0) {
            return name->to.domain != NULL && strcmp(name->site, name->to.domain) == 0;
        }
    }
    return false;
}

#define IDLE_MAX_S 1e9
#define CAPACITY_MAX 1e15

enum name_kind kumomta_parse_lease_name(struct lease_name *out, const char *name) {
    enum { USUAL_CAPACITY = 1024 }; /* as the Lua module assumes without max_ready */
    enum { BINDING, DOMAIN, HOST, MX, IDLE, READY, SKIP, KEYS };
    static const char *const keys[KEYS] = {
        [BINDING] = " binding=", [DOMAIN] = " domain=", [HOST] = " host=", [MX] = " mx=",
        [IDLE] = " idle=",       [READY] = " ready=",   [SKIP] = " skip=",
    };
    static const char slot[] = "slotshare";
    static const char mail[] = "slotshare-mail";
    char *text = out->text;

    *out = (struct lease_name){0};
    (void)snprintf(text, sizeof out->text, "%s", name);

    /* kumo.make_throttle() puts a prefix of its own before the name. */
    const size_t word_length = strcspn(text, " ");
    const bool is_mail = word_length >= strlen(mail) &&
                         strncmp(text + word_length - strlen(mail), mail, strlen(mail)) == 0;
    if (is_mail) {
        text += word_length - strlen(mail);
    }

    const char *first_word = is_mail ? mail : slot;
    char *value[KEYS];
    double idle_s = 0;
    double capacity = USUAL_CAPACITY;
    if (strcspn(text, " ") != strlen(first_word) ||
        strncmp(text, first_word, strlen(first_word)) != 0) {
        return NAME_OWN;
    }

    /* Cut the name at its keys. Find them all first, because a cut hides the text after it. */
    for (int i = 0; i < KEYS; i++) {
        value[i] = strstr(text, keys[i]);
    }
    for (int i = 0; i < KEYS; i++) {
        if (value[i] != NULL) {
            *value[i] = '\0';
            value[i] += strlen(keys[i]);
        }
    }

    out->site = value[HOST];
    out->to.domain = value[DOMAIN]; /* still with its port, to compare it with the site */
    if (is_non_smtp_queue(out)) {
        return NAME_OWN;
    }
    out->to = (struct slotshare_connection){
        .binding = kumomta_binding_of_source(value[BINDING]),
        .domain = kumomta_domain_without_port(value[DOMAIN]),
        .host = value[MX] != NULL ? value[MX] : value[HOST],
    };

    /* A misspelt key must not pass as a part of the value before it, because then limits would not
     * apply. Only a binding can have a "=", since a source can have any name. */
    for (int i = 0; i < KEYS; i++) {
        if (value[i] != NULL && strchr(value[i], '=') != NULL && i != BINDING) {
            return NAME_INVALID;
        }
    }
    if (value[IDLE] != NULL && !key_value_parse_number(value[IDLE], 1, IDLE_MAX_S, &idle_s)) {
        return NAME_INVALID;
    }
    if (value[READY] != NULL && !key_value_parse_number(value[READY], 0, CAPACITY_MAX, &capacity)) {
        return NAME_INVALID;
    }
    if (strcmp(text, first_word) != 0) { /* something stands before the first key */
        return NAME_INVALID;
    }

    out->skip = value[SKIP];
    out->idle_s = (int64_t)idle_s;
    out->capacity = (int64_t)capacity;
    return is_mail ? NAME_MAIL : NAME_SLOT;
}
