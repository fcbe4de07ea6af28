/* SPDX-License-Identifier: MIT */
#include "tools/adapters/exim/service/account.h"

#include "base/macros.h"

void account_begin_delivery(struct account *account, pid_t parent, unsigned routed,
                            bool has_outcomes) {
    const struct account last = *account;
    *account = (struct account){.parent = parent, .recipients = routed};
    if (has_outcomes && routed == 0) {
        account->recipients = last.recipients - MIN(last.recipients, last.delivered);
    }
}

struct cost account_price(const struct account *account, const struct limits_view *limits,
                          unsigned most, unsigned ahead) {
    const unsigned before = account->begun + ahead;
    struct cost cost = {.recipients = most};
    if (account->recipients == 0 || limits_find_closed(limits) != NULL) {
        return cost;
    }

    const bool has_same_limits =
        account->message_key == 0 || account->message_key == limits->message_key;
    if (has_same_limits && before < account->recipients) {
        cost.recipients = MIN(most, account->recipients - before);
    }
    return cost;
}

void account_note_counted(struct account *account, const struct limits_view *limits,
                          struct cost cost) {
    if (account->begun == 0) {
        account->message_key = limits->message_key;
    }
    account->begun += cost.recipients;
}
