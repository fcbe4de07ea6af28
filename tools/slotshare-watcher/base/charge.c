/* SPDX-License-Identifier: MIT */
#include "tools/slotshare-watcher/base/charge.h"

#include "base/macros.h"
#include "shm/util/cache.h"
#include "tools/lib/service/events.h"
#include "tools/slotshare-watcher/base/problems.h"

enum { ACCOUNTS = 131072 };

static struct entry {
    struct cached cached; /* its time is when the credit expires */
    struct credit credit;
} entries[ACCOUNTS];

uint64_t charge_account(const char *queue_id, const char *domain) {
    if (queue_id[0] == '\0') {
        return 0;
    }
    return (limits_hash_name(queue_id) ^ limits_hash_name(domain)) | 1;
}

/* The MX hosts of a domain can have different quotas. */
static uint64_t key_of(uint64_t account, const struct limits_view *quotas) {
    return (account ^ credit_key(quotas)) | 1;
}

/* Move the limits that credit can pay for into the result. */
static struct limits_view take_quotas(struct limits_view *limits) {
    struct limits_view quotas = {0};
    unsigned kept = 0;
    for (const struct bound *at = limits->bound; at < limits->bound + limits->count; at++) {
        if (credit_applies_to(at)) {
            quotas.bound[quotas.count++] = *at;
        } else {
            limits->bound[kept++] = *at;
        }
    }

    limits->count = kept;
    return quotas;
}

bool charge_drop_paid_quotas(uint64_t account, struct limits_view *limits, unsigned recipients) {
    if (account == 0 || !limits->has_quota) {
        return false;
    }

    struct limits_view rest = *limits;
    const struct limits_view quotas = take_quotas(&rest);
    const uint64_t key = key_of(account, &quotas);
    const struct entry *entry = CACHE_PLACE(entries, key);
    if (entry->cached.key != key ||
        !credit_covers(&entry->credit, &quotas, (struct volume){1, recipients}, now)) {
        return false;
    }
    *limits = rest;
    return true;
}

/* @return NULL: the account has no valid credit for just these quotas */
static struct credit *find_credit(uint64_t account, const struct limits_view *limits) {
    const uint64_t key = key_of(account, limits);
    struct entry *entry = CACHE_PLACE(entries, key);
    if (account == 0 || entry->cached.key != key || !credit_is_valid(&entry->credit, limits, now)) {
        return NULL;
    }
    return &entry->credit;
}

struct volume charge_find_shortfall(uint64_t account, const struct limits_view *limits,
                                    unsigned recipients) {
    const struct credit *credit = find_credit(account, limits);
    if (credit == NULL || limits_find_closed(limits) != NULL ||
        credit_covers(credit, limits, (struct volume){1, recipients}, now)) {
        return (struct volume){0};
    }

    /* The library counts no message without a recipient. */
    const unsigned paid = MIN(credit->paid.recipients, recipients - 1);
    return (struct volume){.batches = credit->paid.batches == 0, .recipients = recipients - paid};
}

void charge_add_shortfall(uint64_t account, const struct limits_view *limits,
                          struct volume shortfall) {
    struct credit *credit = find_credit(account, limits);
    if (credit != NULL) {
        credit->paid.batches += shortfall.batches;
        credit->paid.recipients += shortfall.recipients;
    }
}

static void withdraw_credit(struct charge *charge) {
    struct entry *entry = CACHE_PLACE(entries, charge->key);
    struct volume *paid = &entry->credit.paid;
    if (entry->cached.key != charge->key) { /* a reload has just changed the quotas */
        *charge = (struct charge){0};
        return;
    }

    charge->paid_at = entry->credit.paid_at;
    paid->batches -= MIN(paid->batches, 1U);
    paid->recipients -= MIN(paid->recipients, charge->recipients);
    if (paid->recipients == 0) {
        *entry = (struct entry){0};
    }
}

struct charge charge_begin(uint64_t account, const struct limits_view *limits, unsigned recipients,
                           bool is_on_credit) {
    struct limits_view rest = *limits;
    struct charge charge = {
        .quotas = take_quotas(&rest), .recipients = recipients, .is_on_credit = is_on_credit};
    if (account == 0 || charge.quotas.count == 0) {
        return (struct charge){0};
    }

    charge.key = key_of(account, &charge.quotas);
    if (is_on_credit) {
        withdraw_credit(&charge);
    } else {
        charge.paid_at = now;
    }
    return charge;
}

static void deposit_credit(const struct charge *charge) {
    struct entry *entry = CACHE_PLACE(entries, charge->key);
    if (entry->cached.key != charge->key) {
        if (entry->cached.used_at > now) {
            problem_set(PROBLEM_RESOURCES,
                        "receivers have deferred too many messages after their content, so some "
                        "count again in their quotas: see their replies in the mail log");
        }
        *entry = (struct entry){.cached.key = charge->key};
    }

    credit_add(&entry->credit, &charge->quotas, charge->recipients, charge->paid_at, now);
    entry->cached.used_at = credit_expires_at(&entry->credit, &charge->quotas);
}

void charge_end(struct charge *charge, const char *reply) {
    if (charge->key == 0) {
        return;
    }

    if (reply[0] == '4') {
        deposit_credit(charge);
    } else if (charge->is_on_credit) {
        const struct volume accepted = {1, charge->recipients};
        if (!credit_note_accepted(&charge->quotas, accepted, charge->paid_at, now)) {
            problem_set(PROBLEM_RESOURCES, CREDIT_OVERFLOW);
        }
    }
    *charge = (struct charge){0};
}
