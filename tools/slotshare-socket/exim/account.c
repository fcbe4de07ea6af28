/* SPDX-License-Identifier: MIT */
#include "tools/slotshare-socket/exim/account.h"

#include "base/macros.h"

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
    account->carried = minus(last.credit.paid.recipients, gone);
    account->credit = last.credit;
    account->credit.paid =
        (struct volume){gone == 0 ? last.credit.paid.batches : 0, account->carried};
}

static bool sender_has_quota_of_messages(const struct limits_view *limits) {
    for (const struct bound *at = limits->bound; at < limits->bound + limits->count; at++) {
        if (bound_counts_accepted(at) && bound_is_by_sender(at) &&
            at->unit == SLOTSHARE_UNIT_MESSAGES) {
            return true;
        }
    }
    return false;
}

struct cost account_price(const struct account *account, const struct limits_view *limits,
                          unsigned most, struct volume ahead) {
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

    if (batches >= account->recipients) {
        return cost;
    }

    const struct volume needed = {batches + 1, MIN(before + cost.recipients, account->recipients)};
    const struct volume only_recipients = {.recipients = needed.recipients};
    if (credit_covers(&account->credit, limits, needed, service_clock())) {
        cost.quotas = QUOTAS_PAID;
    } else if (!sender_has_quota_of_messages(limits) &&
               credit_covers(&account->credit, limits, only_recipients, service_clock())) {
        cost.quotas = QUOTAS_OF_SENDER_PAID;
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
    if (cost.quotas == QUOTAS_OF_SENDER_PAID) {
        account->credit.paid.batches += account->credit.paid.batches < account->begun.batches;
        return;
    }

    const int64_t now = service_clock();
    if (!credit_is_valid(&account->credit, limits, now)) {
        account->carried = 0;
    }
    credit_add(&account->credit, limits, cost.recipients, now, now);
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

    const struct volume accepted = {.batches = is_first_of_batch, .recipients = 1};
    if (!credit_note_accepted(&limits, accepted, account->credit.paid_at, service_clock())) {
        service_log(CREDIT_OVERFLOW);
    }
}
