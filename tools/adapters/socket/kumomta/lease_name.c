/* SPDX-License-Identifier: MIT */
/*
 * Our Lua module writes the binding, domain and hosts of a connection into the name of its lease or
 * throttle, and passes on the fields of log records. This file parses both:
 *
 *     name       slotshare binding=ip1 domain=example.net host=(mx1|mx2).example.net idle=2
 *     site       ip1->(mx1|mx2).example.net@smtp_client
 *     queue      campaign:tenant@example.net!routing.example
 *     response   "451 4.7.0 Try later", or a text of KumoMTA that quotes one reply for each host:
 *                ... Response { code: 421, ... class: 4, subject: 7, detail: 0 ... content: "..."
 */
#include "tools/adapters/socket/kumomta/lease_name.h"

#include <stdio.h>
#include <string.h>

#include "tools/adapters/lib/key_value.h"
#include "tools/adapters/socket/kumomta/site_pattern.h"

/* ---- names ---- */

/* Cut the text at the first separator. @return what follows it; NULL: there is none */
static char *cut_at_separator(char *text, const char *separator) {
    char *found = strstr(text, separator);
    if (found == NULL) {
        return NULL;
    }
    *found = '\0';
    return found + strlen(separator);
}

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

/* ---- log records ---- */

/* Find the domain in "CAMPAIGN:TENANT@DOMAIN", "CAMPAIGN:DOMAIN" or "DOMAIN". */
static char *domain_of_queue(char *queue) {
    char *separator = strrchr(queue, '@');
    char *colon = strchr(queue, ':');

    /* An address in brackets can have colons of its own. */
    if (separator == NULL && colon != NULL && strchr(queue, '[') == NULL) {
        separator = colon;
    }
    return separator != NULL ? separator + 1 : queue;
}

bool kumomta_parse_log_record(struct slotshare_connection *out, char *site, char *queue) {
    char *hosts = cut_at_separator(site, "->");
    const char *protocol = hosts != NULL ? cut_at_separator(hosts, "@") : NULL;

    char *routing_domain = cut_at_separator(queue, "!");
    char *domain = domain_of_queue(queue);
    if (routing_domain != NULL) { /* leases have the routing domain, too */
        domain = routing_domain;
    }

    *out = (struct slotshare_connection){
        .binding = kumomta_binding_of_source(site),
        .domain = kumomta_domain_without_port(domain),
        .host = hosts,
    };
    return protocol != NULL && strcmp(protocol, "smtp_client") == 0;
}

/* Return what follows the first such text; NULL: there is none. */
static const char *text_after(const char *text, const char *wanted) {
    const char *found = text != NULL ? strstr(text, wanted) : NULL;
    return found != NULL ? found + strlen(wanted) : NULL;
}

static int count_digits(const char *text) {
    return (int)strspn(text, "0123456789");
}

/* KumoMTA's own texts have codes, too. One of them speaks of too many connection failures. */
static bool is_reply_of_receiver(const char *text) {
    return count_digits(text) == 3 && strstr(text, "KumoMTA internal") == NULL &&
           strstr(text, "bulk delay of ready queue") == NULL;
}

/* Append a quoted text without its backslashes. An escaped line break or tab becomes a blank.
 * @param quoted  follows the opening quote
 * @return where the quoted text ends */
static const char *append_unquoted(const char *quoted, char *out, size_t size) {
    size_t length = strlen(out);

    while (*quoted != '\0' && *quoted != '"') {
        const bool is_escaped = quoted[0] == '\\' && quoted[1] != '\0';
        const char *c = is_escaped ? quoted + 1 : quoted;

        if (length + 1 < size) {
            const bool is_blank = is_escaped && strchr("nrt", *c) != NULL;
            out[length++] = (char)(is_blank ? ' ' : *c);
        }
        quoted = c + 1;
    }
    out[length] = '\0';
    return quoted;
}

bool kumomta_next_smtp_reply_in_log(const char **rest, char *out, size_t size) {
    const char *text = *rest;
    *rest = "";
    if (is_reply_of_receiver(text)) {
        (void)snprintf(out, size, "%s", text);
        return true;
    }

    const char *code = text_after(text, "Response { code: ");
    const char *content = text_after(code, "content: \"");
    if (content == NULL) {
        return false;
    }
    (void)snprintf(out, size, "%.3s ", code);

    /* Add the enhanced status code, such as 4.7.0, unless it belongs to a later reply. */
    const char *class = text_after(code, "class: ");
    const char *subject = text_after(class, "subject: ");
    const char *detail = text_after(subject, "detail: ");
    if (detail != NULL && detail < content) {
        (void)snprintf(out, size, "%.3s %.1s.%.*s.%.*s ", code, class, count_digits(subject),
                       subject, count_digits(detail), detail);
    }

    *rest = append_unquoted(content, out, size);
    return true;
}
