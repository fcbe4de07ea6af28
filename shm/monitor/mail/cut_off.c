/* SPDX-License-Identifier: MIT */
#include "shm/monitor/mail/cut_off.h"

#include "base/macros.h"
#include "shm/monitor/mail/limits.h"
#include "shm/util/cache.h"

enum { SILENCE_S = 20 };

static struct domain {
    struct cached cached;
    enum { DOMAIN_NEW, DOMAIN_REPLIED, DOMAIN_FAILED } state;
} domains[512];

/* The failures since the last reply of any receiver. */
static struct silence {
    int64_t replied_at; /* 0: there was none yet */
    int64_t first_at, last_at;
    int64_t lost;     /* domains that had replied before */
    int64_t unknown;  /* other domains, of new mail */
    int64_t at_relay; /* attempts */
} silence;

static bool has_enough_failures(void) {
    const int64_t needed = silence.replied_at != 0 ? 5 : 3;
    return silence.lost >= 2 || silence.lost + silence.unknown >= needed || silence.at_relay >= 3;
}

void cut_off_note(const char *domain_name, const struct delivery_result *result, int64_t now_s) {
    enum { FIRST_ATTEMPT_S = 290 }; /* mail servers retry after five minutes, or later */
    const uint64_t key = limits_hash_name(domain_name);
    struct domain *domain = CACHE_PLACE(domains, key);
    if (domain->cached.key != key) {
        *domain = (struct domain){.cached.key = key};
    }
    domain->cached.used_at = now_s;

    if (result->outcome == MAIL_ACCEPTED || *result->reply != '\0') {
        silence = (struct silence){.replied_at = now_s};
        domain->state = DOMAIN_REPLIED;
    }
    if (result->outcome != MAIL_UNREACHABLE) {
        return;
    }

    if (now_s - silence.last_at > FAILURE_LIFETIME_S) {
        silence = (struct silence){.replied_at = silence.replied_at, .first_at = now_s};
    }
    if (!has_enough_failures()) {
        silence.first_at = now_s;
    }
    silence.last_at = now_s;
    silence.at_relay += result->is_relay;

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
    const int64_t silent_s = now_s - silence.first_at;
    if (!has_enough_failures() || silent_s < SILENCE_S ||
        now_s - silence.last_at > FAILURE_LIFETIME_S) {
        return 0;
    }
    return silent_s;
}
