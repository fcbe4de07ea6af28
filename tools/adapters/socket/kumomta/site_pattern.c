/* SPDX-License-Identifier: MIT */
/*
 * List the MX hosts of a site of KumoMTA. It names them in a *pattern* of labels with dots between:
 * "(mx1|mx2).in?.example.net" means four hosts, because a group in parentheses is a choice, and a
 * label with "?" can be missing. A site can have several patterns with commas between, which can
 * follow "mx_list:". A malformed pattern is passed over.
 */
#include "tools/adapters/socket/kumomta/site_pattern.h"

#include <string.h>
#include <strings.h>

void site_drop_port(char *host) {
    char *colon = strrchr(host, ':');
    if (colon == NULL || colon == host) {
        return;
    }

    const char *rest = colon + 1 + strspn(colon + 1, "0123456789");
    /* An IPv6 address has more than one colon. */
    const bool follows_host = colon == strchr(host, ':') || colon[-1] == ']';
    if (follows_host && (*rest == '\0' || *rest == ']')) {
        memmove(colon, rest, strlen(rest) + 1);
    }
}

/* Count the alternatives in "a|b|c", which ends before `end`. */
static unsigned count_alternatives(const char *text, const char *end) {
    unsigned count = 1;
    for (const char *next = text; next < end; next++) {
        if (*next == '|') {
            count++;
        }
    }
    return count;
}

static bool is_end_of_label(char c) {
    return c == '\0' || c == '.' || c == ',';
}

/* One label of a pattern: "a" or "(a|b)", and perhaps a "?". It points into the pattern. */
struct label {
    const char *text, *end; /* the alternatives, without parentheses */
    const char *separator;  /* what follows the whole label */
    bool is_group;          /* it has parentheses */
    bool is_optional;       /* it has a "?" */
};

/* Parse the label at the beginning of a pattern. @return false: it is empty, or lacks its ")" */
static bool parse_label(const char *pattern, struct label *label) {
    label->is_group = *pattern == '(';
    if (label->is_group) {
        label->text = pattern + 1;
        label->end = strchr(label->text, ')');
    } else {
        label->text = pattern;
        label->end = pattern + strcspn(pattern, ".,?()|");
    }
    if (label->end == NULL || label->end == label->text) {
        return false;
    }

    const char *suffix = label->is_group ? label->end + 1 : label->end;
    label->is_optional = *suffix == '?';
    label->separator = label->is_optional ? suffix + 1 : suffix;
    return true;
}

/* Remove the lowest digit from *number, and let it choose an alternative of the label. An optional
 * label has one more choice, which omits it.
 * @param size  gets the length of the alternative; 0: the label is omitted
 * @return where the alternative begins */
static const char *choose_alternative(const struct label *label, unsigned *number, size_t *size) {
    const unsigned alternatives = count_alternatives(label->text, label->end);
    const unsigned choices = label->is_optional ? alternatives + 1 : alternatives;
    const unsigned choice = *number % choices;
    *number /= choices;

    const char *text = label->text;
    if (choice < alternatives) {
        for (unsigned i = 0; i < choice; i++) {
            text = strchr(text, '|') + 1;
        }
    }
    const char *delimiters = label->is_group ? "|)" : ".,?";
    *size = choice == alternatives ? 0 : strcspn(text, delimiters);
    return text;
}

/* Write one of the hosts that a pattern means. `number` is read as a mixed-radix number, with one
 * digit for each label, the lowest first. For "(a|b).c?.net", the numbers 0 to 3 give a.c.net,
 * b.c.net, a.net and b.net.
 * @return SLOTSHARE_OK; NO_MORE_HOSTS: `number` is too high; UNUSABLE_HOST: not a pattern */
static int expand_host_pattern(const char *pattern, unsigned number, char host[HOST_BYTES]) {
    size_t length = 0;

    while (*pattern != '\0' && *pattern != ',') {
        struct label label;
        if (!parse_label(pattern, &label)) {
            return UNUSABLE_HOST;
        }

        size_t size;
        const char *text = choose_alternative(&label, &number, &size);
        if (!is_end_of_label(*label.separator) || length + 1 + size >= HOST_BYTES) {
            return UNUSABLE_HOST;
        }

        if (length > 0 && size > 0) {
            host[length++] = '.';
        }
        memcpy(host + length, text, size);
        length += size;
        pattern = *label.separator == '.' ? label.separator + 1 : label.separator;
    }

    host[length] = '\0';
    site_drop_port(host);
    return number == 0 ? SLOTSHARE_OK : NO_MORE_HOSTS;
}

struct host_iterator host_iterator_begin(const char *site) {
    static const char prefix[] = "mx_list:";

    if (site != NULL && strncmp(site, prefix, strlen(prefix)) == 0) {
        site += strlen(prefix);
    }
    return (struct host_iterator){.pattern = site};
}

int host_iterator_next(struct host_iterator *hosts, char host[HOST_BYTES]) {
    enum { HOSTS_MAX = 4096 }; /* the choices of a pattern multiply */

    while (hosts->pattern != NULL) {
        const unsigned earlier_steps = hosts->steps;
        hosts->steps++;
        if (earlier_steps == HOSTS_MAX) {
            return TOO_MANY;
        }

        const int result = expand_host_pattern(hosts->pattern, hosts->number++, host);
        if (result != SLOTSHARE_OK) {
            const char *comma = strchr(hosts->pattern, ',');
            hosts->pattern = comma != NULL ? comma + 1 : NULL;
            hosts->number = 0;
        } else if (host[0] != '\0') { /* it is empty if all of its labels are omitted */
            return SLOTSHARE_OK;
        }
    }
    return NO_MORE_HOSTS;
}

bool host_iterator_is_used(const struct host_iterator *hosts) {
    return hosts->steps != 0;
}

void host_iterator_finish(struct host_iterator *hosts) {
    hosts->steps = 1;
    hosts->pattern = NULL;
}

bool host_is_in_list(const char *list, const char *host) {
    struct host_iterator hosts = host_iterator_begin(list);
    char other[HOST_BYTES];

    while (host_iterator_next(&hosts, other) == SLOTSHARE_OK) {
        if (strcasecmp(other, host) == 0) {
            return true;
        }
    }
    return false;
}
