/* SPDX-License-Identifier: MIT */
/*
 * Parse the fields of KumoMTA's log records that our Lua module passes on. lease_name.h declares
 * the functions, because a record must yield the same names as the lease of its connection.
 *
 *     site       ip1->(mx1|mx2).example.net@smtp_client
 *     queue      campaign:tenant@example.net!routing.example
 *     response   "451 4.7.0 Try later", or a text of KumoMTA that quotes one reply for each host:
 *                ... Response { code: 421, ... class: 4, subject: 7, detail: 0 ... content: "..."
 */
#include <stdio.h>
#include <string.h>

#include "tools/adapters/socket/kumomta/lease_name.h"

/* Cut the text at the first separator. @return what follows it; NULL: there is none */
static char *cut_at_separator(char *text, const char *separator) {
    char *found = strstr(text, separator);
    if (found == NULL) {
        return NULL;
    }
    *found = '\0';
    return found + strlen(separator);
}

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
