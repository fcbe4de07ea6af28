/* SPDX-License-Identifier: MIT */
/*
 * Decide whether this host is cut off from all receivers, as by a firewall or a broken resolver.
 * Single domains are unreachable all the time, so this file counts different failures during a
 * *silence*: the time since the last reply of any receiver. Three kinds count:
 *
 * - a *lost* domain, which has replied before;
 * - an *unknown* domain, which never has, if its message was queued during the silence and is too
 *   young to be a retry;
 * - an attempt at the relay, the next hop for all mail.
 *
 * Any reply ends the silence and resets the counts. Times are in seconds on the caller's clock.
 */
#include "shm/monitor/mail/cut_off.h"

#include "base/macros.h"
#include "shm/monitor/mail/limits.h"
#include "shm/util/cache.h"

enum {
    SILENCE_S = 20, /* the host is cut off so long after has_enough_failures() became true */
    LOST_DOMAINS_NEEDED = 2,
    RELAY_FAILURES_NEEDED = 3,
    DOMAINS_NEEDED = 5,          /* lost and unknown ones together */
    DOMAINS_NEEDED_AT_START = 3, /* the same, if no receiver has ever replied */
    /* Younger mail is no retry, because mail servers retry after five minutes, or later. */
    FIRST_ATTEMPT_S = 290,
};

/* The domains that were tried lately. A failed one is not counted again until it has replied. */
static struct domain {
    struct cached cached;
    enum { DOMAIN_NEW, DOMAIN_REPLIED, DOMAIN_FAILED } state;
} domains[512];

/* The failures since the last reply of any receiver. */
static struct silence {
    int64_t replied_at;   /* 0: there was none yet */
    int64_t enough_since; /* when has_enough_failures() became true */
    int64_t last_at;      /* the last failure */
    int64_t lost;         /* failed domains that had replied before */
    int64_t unknown;      /* other failed domains, counted only for new mail */
    int64_t at_relay;     /* failed attempts at the relay */
} silence;

static bool has_enough_failures(void) {
    const int64_t needed = silence.replied_at != 0 ? DOMAINS_NEEDED : DOMAINS_NEEDED_AT_START;

    if (silence.lost >= LOST_DOMAINS_NEEDED) {
        return true;
    }
    if (silence.lost + silence.unknown >= needed) {
        return true;
    }
    return silence.at_relay >= RELAY_FAILURES_NEEDED;
}

static struct domain *find_or_add_domain(const char *name, int64_t now_s) {
    const uint64_t key = limits_hash_name(name);
    struct domain *domain = CACHE_PLACE(domains, key);

    if (domain->cached.key != key) {
        *domain = (struct domain){.cached.key = key};
    }
    domain->cached.used_at = now_s;
    return domain;
}

void cut_off_note(const char *domain_name, const struct delivery_result *result, int64_t now_s) {
    struct domain *domain = find_or_add_domain(domain_name, now_s);

    /* Any reply, even a refusal, shows that the network works. */
    if (result->outcome == MAIL_ACCEPTED || *result->reply != '\0') {
        silence = (struct silence){.replied_at = now_s};
        domain->state = DOMAIN_REPLIED;
    }
    if (result->outcome != MAIL_UNREACHABLE) {
        return;
    }

    /* Forget the counts if the failure before this one is too long ago. */
    if (now_s - silence.last_at > FAILURE_LIFETIME_S) {
        silence = (struct silence){.replied_at = silence.replied_at, .enough_since = now_s};
    }
    if (!has_enough_failures()) {
        silence.enough_since = now_s; /* this failure may be the one that is enough */
    }
    silence.last_at = now_s;
    if (result->is_relay) {
        silence.at_relay++;
    }

    /* A domain counts once, and not at all for the retries of mail that has never got through. */
    const bool is_new_mail = result->age_s < MIN(FIRST_ATTEMPT_S, now_s - silence.replied_at);
    if (domain->state == DOMAIN_REPLIED) {
        silence.lost++;
        domain->state = DOMAIN_FAILED;
    } else if (domain->state == DOMAIN_NEW && is_new_mail) {
        silence.unknown++;
        domain->state = DOMAIN_FAILED;
    }
}

void cut_off_forget_relay(void) {
    silence.at_relay = 0;
}

int64_t cut_off_seconds(int64_t now_s) {
    const int64_t silent_s = now_s - silence.enough_since;
    if (!has_enough_failures() || silent_s < SILENCE_S) {
        return 0;
    }

    const bool is_forgotten = now_s - silence.last_at > FAILURE_LIFETIME_S;
    return is_forgotten ? 0 : silent_s;
}
