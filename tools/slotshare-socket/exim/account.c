/* SPDX-License-Identifier: MIT */
#include "tools/slotshare-socket/exim/account.h"

#include "base/macros.h"
#include "tools/slotshare-socket/line/late_mail.h"

struct quotas {
    uint64_t key; /* 0: there are none */
    int64_t shortest_ms;
    bool count_batches;
};

static struct quotas quotas_of(const struct limits_view *limits) {
    struct quotas quotas = {.shortest_ms = INT64_MAX};
    for (const struct bound *at = limits->bound; at < limits->bound + limits->count; at++) {
        if (bound_counts_accepted(at)) {
            quotas.key = (quotas.key + at->id) | 1;
            quotas.shortest_ms = MIN(quotas.shortest_ms, at->window_ms);
            quotas.count_batches |= at->unit == SLOTSHARE_UNIT_MESSAGES;
        }
    }
    return quotas;
}

static bool has_credit_in(const struct account *account, struct quotas quotas) {
    return account->paid.recipients > 0 && quotas.key != 0 && quotas.key == account->quotas &&
           service_clock() - account->paid_at < quotas.shortest_ms;
}

static unsigned minus(unsigned number, unsigned less) {
    return number > less ? number - less : 0;
}

void account_begin_delivery(struct account *account, pid_t parent, unsigned routed,
                            bool has_outcomes) {
    const struct account last = *account;
    *account = (struct account){.parent = parent, .recipients = routed};
    if (!has_outcomes || last.recipients == 0) {
        return;
    }

    if (routed == 0) {
        account->recipients = minus(last.recipients, last.delivered);
    }
    /* A delivery that was killed has not reported all. */
    const unsigned gone = MAX(last.delivered, minus(last.recipients, account->recipients));
    account->carried = minus(last.paid.recipients, gone);
    account->paid = (struct tally){gone == 0 ? last.paid.batches : 0, account->carried};
    account->paid_at = last.paid_at;
    account->quotas = last.quotas;
}

struct cost account_price(const struct account *account, const struct limits_view *limits,
                          unsigned most, struct tally ahead) {
    const unsigned batches = account->begun.batches + ahead.batches;
    const unsigned before = account->begun.recipients + ahead.recipients;
    struct cost cost = {.recipients = most};
    if (account->recipients == 0 || limits_find_closed(limits) != NULL) {
        return cost;
    }

    const bool has_same_limits =
        account->message_key == 0 || account->message_key == limits->message_key;
    if (has_same_limits && before < account->recipients) {
        cost.recipients = MIN(most, account->recipients - before);
    }

    const struct quotas quotas = quotas_of(limits);
    const unsigned most_batches =
        quotas.count_batches ? account->paid.batches : account->recipients;
    if (has_credit_in(account, quotas) && batches < most_batches &&
        MIN(before + cost.recipients, account->recipients) <= account->paid.recipients) {
        cost.quotas = QUOTAS_PAID;
    }
    return cost;
}

void account_note_counted(struct account *account, const struct limits_view *limits,
                          struct cost cost) {
    if (account->begun.batches++ == 0) {
        account->message_key = limits->message_key;
    }
    account->begun.recipients += cost.recipients;
    if (cost.quotas == QUOTAS_PAID) {
        return;
    }

    const struct quotas quotas = quotas_of(limits);
    if (!has_credit_in(account, quotas)) {
        account->quotas = quotas.key;
        account->paid = (struct tally){0};
        account->paid_at = service_clock();
        account->carried = 0;
    }
    account->paid.batches++;
    account->paid.recipients += cost.recipients;
}

void account_note_delivered(struct account *account, struct service *service,
                            const struct request *request, bool is_first_of_batch) {
    struct slotshare_explanation why;
    struct limits_view limits;
    account->delivered++;
    if (account->delivered > account->carried ||
        read_limits_of_request(service, request, &why, &limits) != SLOTSHARE_OK) {
        return;
    }

    for (const struct bound *at = limits.bound; at < limits.bound + limits.count; at++) {
        if (bound_counts_accepted(at) &&
            (is_first_of_batch || at->unit == SLOTSHARE_UNIT_RECIPIENTS)) {
            late_mail_note(at, account->paid_at, 1);
        }
    }
}
