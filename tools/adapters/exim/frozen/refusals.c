/* SPDX-License-Identifier: MIT */
/*
 * Remember the hosts for which a message got no slot, so that it waits for them instead of going to
 * a backup MX host. This serves configurations from before 0.4.0.
 *
 * Exim's *parent* forks a *child* for each batch of addresses, and writes the retry database after
 * the child has ended. To Exim, a refused slot is a failure of the host, so other children of the
 * same message skip that host. The parent therefore shares a table of refusals with its children.
 *
 * A child *awaits* the first host that it was refused or has skipped, and then uses no later one. A
 * host is *doubtful* if another child was refused it, until it is clear whether Exim skips it. An
 * address is *passed over* if it has deferred this message, and its retry time is not reached.
 *
 * Exim's expansions call this file in the following order. A child inherits `child` and
 * `child_permit` from the parent.
 *
 *     parent  before each fork      refused_hosts_init(), refused_hosts_prepare_child()
 *     child   for each address      refused_hosts_on_retry_check(), which can raise a doubt
 *             unless it is skipped  refused_hosts_on_connect(), which settles the doubt; then
 *                                   refused_hosts_pass_over(), or must_wait_for_earlier_refusal()
 *             after a refusal       refused_hosts_add()
 *             at other events       refused_hosts_on_event()
 *             after a failure       perhaps refused_hosts_on_retry_check() again
 *     parent  in the end            refused_hosts_retry_regex(), refused_domains_retry_regex()
 */
#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/mman.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "tools/adapters/exim/frozen/exim.h"
#include "tools/adapters/lib/refused_hosts.h"

enum { DAY_S = 24 * 60 * 60 }; /* how long a row is valid; no delivery takes longer */

/* dlfunc has no place for data, so this is global. */
static struct refusals unshared; /* used if there is no memory to share */
static struct refusals *shared = &unshared;
static pid_t parent; /* the last process that has called refused_hosts_init(); 0: none */

/* The table maps a message to its refused hosts. Here it holds several lists of names instead: the
 * key of a list takes the place of the message, and the field `host` of a row has the name. Only
 * next_in_list(), is_listed() and record_once() are needed to use a list as a set. REFUSED_HOSTS
 * also has recipients, and so can have a host several times.
 *
 * A list only grows, and all processes of a delivery share it.
 *
 *     list             added by                  decides
 *     REFUSED_HOSTS    record_refusal()          which hosts are doubtful, and get the other key
 *     UNASKED_HOSTS    the same, or a pass-over  which hosts get the short retry rule
 *     PASSED_IPS       a pass-over               which of their addresses get the other key
 *     FULL_HOSTS       wait_for_full_host()      |
 *     WAITING_DOMAINS  the same, raise_doubt()   | whether mail may go to the fallback hosts:
 *     DOWN_HOSTS       record_child_failed()     | see domain_waits_for_slot()
 *     FAILED_DOMAINS   record_child_failed()     |
 *
 * WAITING_DOMAINS also decides which domains get the short retry rule.
 */
enum list {
    REFUSED_HOSTS,   /* hosts that were refused, also for the sake of an earlier one */
    FULL_HOSTS,      /* hosts that had no slot */
    WAITING_DOMAINS, /* domains whose mail waits */
    PASSED_IPS,      /* IP addresses that were passed over */
    UNASKED_HOSTS,   /* hosts that were refused or passed over */
    DOWN_HOSTS,      /* hosts of a child for which all have failed */
    FAILED_DOMAINS,  /* the domain of a child for which all hosts have failed */
    LIST_COUNT
};
enum { KEY_BYTES = 64 };
static char list_keys[LIST_COUNT][KEY_BYTES];

/* What the parent has decided before the fork. In a child, this is about that child itself. */
static enum {
    PERMIT_UNKNOWN, /* an older copy of the configuration does not pass this on */
    PERMIT_GRANTED, /* it may try its hosts */
    PERMIT_DENIED   /* it has fallback hosts, but mail of its domain waits for a slot */
} child_permit;

struct address {
    char host[HOST_BYTES]; /* empty: none */
    char ip[HOST_BYTES];   /* empty: not known */
};

enum { TRIED_MAX = 50 }; /* Exim's hosts_max_try_hardlimit; further hosts never count as down */

/* A child's way through its list of hosts. It has these states:
 *
 *     free      at first
 *     doubting  has_doubt(): from raise_doubt() until settle_doubt(), at Exim's next address
 *     awaiting  is_awaiting(): from await_host() on, after a refusal or a skipped doubtful host
 *
 * An awaiting child can have further doubts, but they no longer change the awaited host. */
static struct {
    char awaited[HOST_BYTES]; /* the first host that was refused or skipped; empty: none */
    char refused[HOST_BYTES]; /* the last host that was refused */
    struct address tried;     /* of the last tcp:connect */
    struct address doubtful;  /* its host was refused to another child, so Exim may skip it */
    bool has_usable_host;     /* one was passed over, or has deferred only single recipients */
    size_t host_count;
    char hosts[TRIED_MAX][HOST_BYTES]; /* of each tcp:connect */
} child;

static bool is_awaiting(void) {
    return child.awaited[0] != '\0';
}

static bool has_doubt(void) {
    return child.doubtful.host[0] != '\0';
}

bool is_transport_process(void) {
    return parent != 0 && parent != getpid();
}

void refused_hosts_init(void) {
    if (parent == getpid()) {
        return;
    }

    parent = getpid();
    for (int list = 0; list < LIST_COUNT; list++) {
        (void)snprintf(list_keys[list], KEY_BYTES, "%d %d %" PRId64, list, parent, clock_ms());
    }

    if (shared == &unshared) {
        void *mapping =
            mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
        shared = mapping != MAP_FAILED ? mapping : &unshared;
    }
}

/* @param last  NULL: return the first row
 * @return NULL: the list has no further row */
static const struct refusal *next_in_list(enum list list, const struct refusal *last) {
    return refused_hosts_next(shared, list_keys[list], last);
}

static const char *name_of(const struct refusal *row) {
    return row->host;
}

static bool is_listed(enum list list, const char *name) {
    const struct refusal *row = next_in_list(list, NULL);
    while (row != NULL && strcasecmp(name_of(row), name) != 0) {
        row = next_in_list(list, row);
    }
    return row != NULL;
}

static void record_once(enum list list, const char *name) {
    if (!is_listed(list, name)) {
        refused_hosts_record(shared, list_keys[list], /* recipient = */ NULL, name, DAY_S);
    }
}

/* Has the table overflowed? Any host may then have been refused. */
static bool has_lost_rows(void) {
    return atomic_load(&shared->count) > REFUSALS_MAX;
}

/* Are all hosts without a slot down for this domain? A host that has failed only for another domain
 * may have deferred just that content. */
static bool are_full_hosts_down(const char *domain) {
    const struct refusal *full = next_in_list(FULL_HOSTS, NULL);
    while (full != NULL && is_listed(DOWN_HOSTS, name_of(full))) {
        full = next_in_list(FULL_HOSTS, full);
    }
    return full == NULL && is_listed(FAILED_DOMAINS, domain);
}

/* Must mail to this domain stay away from the fallback hosts? Exim regroups the recipients for
 * those, so the whole domain waits if some of its mail does. The wait ends when all refused hosts
 * are down, and all hosts have failed for some mail of the domain. The connections of that mail can
 * be the very reason for the refusal. */
static bool domain_waits_for_slot(const char *domain) {
    if (has_lost_rows()) {
        return true;
    }
    return is_listed(WAITING_DOMAINS, domain) && !are_full_hosts_down(domain);
}

void refused_hosts_prepare_child(const char *host, const char *ip, const char *domain) {
    memset(&child, 0, sizeof child); /* a call-out can have used it */

    /* A router looks up the addresses of its hosts, but those of fallback hosts are left to the
     * transport. */
    const bool is_fallback = host[0] != '\0' && ip[0] == '\0';
    const bool is_held = is_fallback && domain_waits_for_slot(domain);

    if (domain[0] == '\0') {
        child_permit = PERMIT_UNKNOWN;
    } else {
        child_permit = is_held ? PERMIT_DENIED : PERMIT_GRANTED;
    }
}

/* Make the mail of this child wait for a host, unless it waits for an earlier one. */
static void await_host(const char *host) {
    if (!is_awaiting()) {
        (void)snprintf(child.awaited, sizeof child.awaited, "%s", host);
    }
}

/* Record any refusal: for lack of a slot, or for the sake of an earlier host. */
static void record_refusal(const char *host, const char *recipient) {
    /* Call-outs run in the parent, and may ask the backup. So no recipient waits after those. */
    refused_hosts_record(shared, list_keys[REFUSED_HOSTS],
                         is_transport_process() ? recipient : NULL, host, DAY_S);
    record_once(UNASKED_HOSTS, host);
}

/* This child has had no slot at the host, so it waits, and so does all mail of its domain. */
static void wait_for_full_host(const char *host, const char *domain) {
    record_once(FULL_HOSTS, host);
    record_once(WAITING_DOMAINS, domain);
    await_host(host);
    (void)snprintf(child.refused, sizeof child.refused, "%s", host);
}

void refused_hosts_add(const char *host, const char *recipient) {
    if (parent == 0) {
        refused_hosts_init();
    }
    record_refusal(host, recipient);

    /* Without a recipient, the host is not full: it was refused for the sake of an earlier one. */
    const char *at_sign = recipient != NULL ? strrchr(recipient, '@') : NULL;
    if (is_transport_process() && at_sign != NULL) {
        wait_for_full_host(host, /* domain = */ at_sign + 1);
    }
}

const char *find_remote_endpoint(const char *ends) {
    enum { LOCAL_WORDS = 2 }; /* the local address and port */

    for (int i = 0; i < LOCAL_WORDS; i++) {
        ends += strcspn(ends, " ");
        if (*ends == ' ') {
            ends += 1;
        }
    }
    return ends;
}

/* @param ip  ends at a space */
static struct address make_address(const char *host, const char *ip) {
    struct address address;
    (void)snprintf(address.host, sizeof address.host, "%s", host);
    (void)snprintf(address.ip, sizeof address.ip, "%.*s", (int)strcspn(ip, " "), ip);
    return address;
}

/* Are both the same address? If the IP address of the first is not known, the host decides. */
static bool is_same_address(const struct address *address, const struct address *other) {
    return strcasecmp(address->host, other->host) == 0 &&
           (address->ip[0] == '\0' || strcmp(address->ip, other->ip) == 0);
}

/* Exim has come to the address `next`. If that is not the doubtful address, Exim has skipped the
 * doubtful one, and the mail must wait for its host. */
static void settle_doubt(const struct address *next) {
    if (has_doubt() && !is_same_address(&child.doubtful, next)) {
        await_host(child.doubtful.host);
    }
    child.doubtful.host[0] = '\0';
}

void refused_hosts_on_connect(const char *host, const char *ends) {
    child.tried = make_address(host, find_remote_endpoint(ends));
    settle_doubt(&child.tried);
    if (child.host_count < TRIED_MAX) {
        memcpy(child.hosts[child.host_count++], child.tried.host, HOST_BYTES);
    }
}

void refused_hosts_pass_over(void) {
    record_once(PASSED_IPS, child.tried.ip);
    record_once(UNASKED_HOSTS, child.tried.host);
    child.has_usable_host = true;
}

/* After the last host has failed: has this child really tried them all? Not if it waits for a slot,
 * has passed over a host, or has had single recipients deferred. */
static bool has_child_failed_everywhere(void) {
    if (!is_transport_process() || child_permit != PERMIT_GRANTED) {
        return false;
    }
    return !is_awaiting() && !child.has_usable_host;
}

static void record_child_failed(const char *domain) {
    record_once(FAILED_DOMAINS, domain);
    for (size_t i = 0; i < child.host_count; i++) {
        record_once(DOWN_HOSTS, child.hosts[i]);
    }
}

void refused_hosts_on_event(const char *event, const char *domain) {
    if (!child.has_usable_host) {
        child.has_usable_host = strcmp(event, "msg:rcpt:host:defer") == 0;
    }

    /* Exim raises msg:defer when the last host has failed for the whole connection. */
    if (strcmp(event, "msg:defer") == 0 && has_child_failed_everywhere()) {
        record_child_failed(domain);
    }
}

const char *doubtful_host(void) {
    return child.doubtful.host;
}

const char *awaited_host(void) {
    return child.awaited;
}

/* Exim also asks for the retry key after a failed attempt, and then names the same address. */
static bool was_just_tried(const struct address *address, const char *ip) {
    return ip[0] != '\0' && is_same_address(address, &child.tried);
}

/* Exim may skip this address without a further call, so let the domain wait already. */
static void raise_doubt(const struct address *address, const char *domain) {
    child.doubtful = *address;
    if (domain[0] != '\0') {
        record_once(WAITING_DOMAINS, domain);
    }
}

static bool was_passed_over(const char *host, const char *ip) {
    return is_listed(UNASKED_HOSTS, host) && (ip[0] == '\0' || is_listed(PASSED_IPS, ip));
}

/* Exim has come to this address. Settle the doubt about the last one, and perhaps raise a new one.
 */
static void advance_to_address(const struct address *address, const char *ip, const char *domain,
                               bool was_refused) {
    settle_doubt(address);
    if (was_refused && is_transport_process() && !was_just_tried(address, ip)) {
        raise_doubt(address, domain);
    }
}

bool refused_hosts_on_retry_check(const char *host, const char *ip, const char *domain) {
    const struct address address = make_address(host, ip);
    const bool was_refused = has_lost_rows() || is_listed(REFUSED_HOSTS, host);

    advance_to_address(&address, ip, domain, was_refused);
    return was_refused || was_passed_over(host, ip);
}

/* Does this child await a host? If the parent knows nothing of this child, it also counts that the
 * recipient was refused another host. */
static bool awaits_earlier_host(const char *host, const char *recipient) {
    const struct refusal *of_recipient = NULL;
    if (child_permit == PERMIT_UNKNOWN) {
        of_recipient = refused_hosts_find_awaited(shared, list_keys[REFUSED_HOSTS], recipient);
    }

    if (is_awaiting()) {
        return true;
    }
    return of_recipient != NULL && strcasecmp(of_recipient->host, host) != 0;
}

bool must_wait_for_earlier_refusal(const char *host, const char *recipient, bool is_equal) {
    if (!is_transport_process()) {
        return false;
    }

    const bool awaits_host = awaits_earlier_host(host, recipient);
    if (child_permit == PERMIT_DENIED) {
        return true;
    }
    if (!awaits_host) {
        return false;
    }

    /* Another host with the same MX priority may take the mail. A further address of the host that
     * was just refused may not: if that deferred the mail, it would go to the backup. */
    return !is_equal || strcasecmp(child.refused, host) == 0;
}

/* To find a retry rule, Exim cuts the key of a record at a colon. What is left is not the host's
 * name if that is an IPv6 address, or begins with neither a letter nor a digit. */
static bool is_name_garbled(const char *host) {
    return !isalnum((unsigned char)host[0]) || strchr(host, ':') != NULL;
}

/* Return a regular expression: `before`, the names in a list separated by "|", and `after`. It is
 * valid until the next call. If it cannot have all names, return `match_all`, because an early
 * retry is better than a bounce. */
static const char *regex_of_refusals(enum list list, const char *before, const char *after,
                                     const char *match_all) {
    /* PCRE needs two bytes for each character, and refuses more than 64 KiB. */
    enum { REGEX_BYTES = 16384, ESCAPED_HOST_BYTES = 2 * HOST_BYTES + 1, AFFIX_BYTES = 32 };
    static char text[REGEX_BYTES];
    if (has_lost_rows()) {
        return match_all;
    }

    size_t length = 0;
    for (const struct refusal *refusal = next_in_list(list, NULL); refusal != NULL;
         refusal = next_in_list(list, refusal)) {
        if (is_name_garbled(name_of(refusal)) ||
            length + ESCAPED_HOST_BYTES + AFFIX_BYTES >= sizeof text) {
            return match_all;
        }

        const char *separator = length == 0 ? before : "|";
        length += (size_t)snprintf(text + length, AFFIX_BYTES, "%s", separator);
        for (const char *host = name_of(refusal); *host != '\0'; host++) {
            /* A backslash before a character other than a letter or digit makes it literal. */
            if (!isalnum((unsigned char)*host)) {
                text[length++] = '\\';
            }
            text[length++] = (char)tolower((unsigned char)*host);
        }
    }

    /* Without a name, match nothing. */
    (void)snprintf(text + length, AFFIX_BYTES, "%s", length != 0 ? after : "^(?!)");
    return text;
}

const char *refused_hosts_retry_regex(void) {
    /* For two hosts, this is ^\*@\[?(?:mx1\.example|mx2\.example)\]?(?![^/]), which matches
     * "*@mx1.example". A new Exim puts an IP address in brackets. "/" and the interface follow, if
     * one is set. */
    return regex_of_refusals(UNASKED_HOSTS, "^\\*@\\[?(?:", ")\\]?(?![^/])", "^\\*@");
}

const char *refused_domains_retry_regex(void) {
    /* For one domain, this is ^.*@(?:example\.com)(?!.)|^(?:\*@)?<, which matches "a@example.com".
     * If a recipient begins with neither a letter nor a digit, Exim matches "<SENDER>" instead. */
    return regex_of_refusals(WAITING_DOMAINS, "^.*@(?:", ")(?!.)|^(?:\\*@)?<", "^");
}
