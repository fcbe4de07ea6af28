/* SPDX-License-Identifier: MIT */
/*
 * Remember the hosts for which a message got no slot, so that it waits for them instead of going to
 * a backup MX host.
 *
 * Exim writes its retry database in the parent, after the child that was refused a slot has ended.
 * Other children of this parent deliver the same message, and skip the host. So the parent shares
 * memory with its children.
 */
#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/mman.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "tools/adapters/exim/exim.h"
#include "tools/lib/refused_hosts.h"

enum { DAY_S = 24 * 60 * 60 }; /* no delivery takes longer */

/* dlfunc has no place for data, so this is global. */
static struct refusals own; /* used if there is no memory to share */
static struct refusals *shared = &own;
static pid_t parent;
static char message[64];    /* that the parent delivers */
static char of_domains[64]; /* a second key for it, whose rows have domains in place of hosts */
static char of_passed[64];  /* a third one, for the IP addresses that were passed over */
static char of_unasked[64]; /* a fourth one, for the hosts that were refused or passed over */
static char skipped[HOST_BYTES]; /* mail of this process waits for this host; empty: none */

static char first_refusal[HOST_BYTES]; /* of this process, if it is a child; empty: none */

bool is_transport_process(void) {
    return parent != 0 && parent != getpid();
}

void refused_hosts_init(void) {
    if (parent == getpid()) {
        return;
    }
    parent = getpid();
    (void)snprintf(message, sizeof message, "%d %" PRId64, parent, clock_ms());
    (void)snprintf(of_domains, sizeof of_domains, "@%.62s", message);
    (void)snprintf(of_passed, sizeof of_passed, "!%.62s", message);
    (void)snprintf(of_unasked, sizeof of_unasked, "?%.62s", message);
    if (shared == &own) {
        void *made =
            mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
        shared = made != MAP_FAILED ? made : &own;
    }
}

/* Return the first refusal of this host; NULL: none. */
static const struct refusal *find_refusal(const char *key, const char *host) {
    const struct refusal *refusal = refused_hosts_next(shared, key, NULL);
    while (refusal != NULL && strcasecmp(refusal->host, host) != 0) {
        refusal = refused_hosts_next(shared, key, refusal);
    }
    return refusal;
}

static void record_once(const char *key, const char *name) {
    if (find_refusal(key, name) == NULL) {
        refused_hosts_record(shared, key, NULL, name, DAY_S);
    }
}

void refused_hosts_add(const char *host, const char *recipient) {
    if (parent == 0) {
        refused_hosts_init();
    }
    /* Call-outs run in the parent, and may ask the backup. */
    refused_hosts_record(shared, message, is_transport_process() ? recipient : NULL, host, DAY_S);
    record_once(of_unasked, host);
    const char *at = recipient != NULL ? strrchr(recipient, '@') : NULL;
    if (is_transport_process() && at != NULL) {
        record_once(of_domains, at + 1);
    }
    if (is_transport_process() && first_refusal[0] == '\0') {
        (void)snprintf(first_refusal, sizeof first_refusal, "%s", host);
    }
}

const char *find_remote_endpoint(const char *ends) {
    for (int i = 0; i < 2; i++) {
        ends += strcspn(ends, " ");
        ends += *ends == ' ';
    }
    return ends;
}

void refused_hosts_pass_over(const char *host, const char *ends) {
    const char *remote = find_remote_endpoint(ends);
    char address[HOST_BYTES];
    (void)snprintf(address, sizeof address, "%.*s", (int)strcspn(remote, " "), remote);
    record_once(of_passed, address);
    record_once(of_unasked, host);
}

const char *first_refused_host(void) {
    return first_refusal;
}

bool host_was_refused(const char *host, const char *domain) {
    const bool refused = find_refusal(message, host) != NULL;
    if (refused && skipped[0] == '\0') {
        (void)snprintf(skipped, sizeof skipped, "%s", host);
    }
    if (refused && domain[0] != '\0') {
        record_once(of_domains, domain);
    }
    return refused;
}

bool address_was_passed_over(const char *host, const char *address) {
    return find_refusal(of_unasked, host) != NULL &&
           (address[0] == '\0' || find_refusal(of_passed, address) != NULL);
}

bool waits_for_other_host(const char *host, const char *recipient) {
    const struct refusal *refusal = refused_hosts_find_awaited(shared, message, recipient);
    const char *awaited = refusal != NULL ? refusal->host : skipped;
    return awaited[0] != '\0' && strcasecmp(awaited, host) != 0;
}

void refused_hosts_clear_awaited(const char *recipient) {
    struct refusal *refusal = refused_hosts_find_awaited(shared, message, recipient);
    if (refusal != NULL) {
        refusal->recipient = 0;
    }
    skipped[0] = first_refusal[0] = '\0';
}

/* Return a regular expression that has the names of all rows with this key between two texts. */
static const char *regex_of_refusals(const char *key, const char *before, const char *after) {
    enum { HOSTS = 64 /* at least so many fit */, HOST_MAX = 2 * HOST_BYTES + 1, END = 32 };
    static char text[HOSTS * HOST_MAX + END];
    size_t length = 0;
    for (const struct refusal *refusal = refused_hosts_next(shared, key, NULL);
         refusal != NULL && length + HOST_MAX + END < sizeof text;
         refusal = refused_hosts_next(shared, key, refusal)) {
        if (find_refusal(key, refusal->host) != refusal) {
            continue; /* refused before */
        }
        length += (size_t)snprintf(text + length, END, "%s", length == 0 ? before : "|");
        for (const char *host = refusal->host; *host != '\0'; host++) {
            /* A backslash before a character other than a letter or digit makes it literal. */
            if (!isalnum((unsigned char)*host)) {
                text[length++] = '\\';
            }
            text[length++] = (char)tolower((unsigned char)*host);
        }
    }
    /* Without a name, match nothing. */
    (void)snprintf(text + length, END, "%s", length != 0 ? after : "^(?!)");
    return text;
}

const char *refused_hosts_retry_regex(void) {
    /* Exim adds "/" and the interface, if one is configured. */
    return regex_of_refusals(of_unasked, "^\\*@(?:", ")(?![^/])");
}

const char *refused_domains_retry_regex(void) {
    /* If a recipient begins with neither a letter nor a digit, Exim matches "<SENDER>" instead. */
    return regex_of_refusals(of_domains, "^.*@(?:", ")(?!.)|^(?:\\*@)?<");
}
