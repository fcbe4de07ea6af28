/* SPDX-License-Identifier: MIT */
#pragma once
/** What a holder of slots knows at the end of one attempt. */
#include <stdbool.h>

#include <slotshare/slotshare.h>

#include "shm/monitor/mail/outcomes.h"

/** A text that is not known is NULL or "". */
struct delivery_result {
    enum mail_outcome outcome;
    const char *reply;
    struct slotshare_connection to;
    const char *sender;  /**< as the mail server names it, such as "uid:33" */
    const char *message; /**< its name in the queue */
    int64_t age_s;       /**< the time since the message was queued */
    bool is_relay;       /**< the next hop is the one for all mail */
    bool is_filter;      /**< the next hop is a content filter */
    bool is_of_worker;   /**< mail for this host does not come back for a second delivery */
    bool is_bounce;
};

/** A failure is forgotten after this time. Postfix's longest pause between attempts is shorter. */
enum { FAILURE_LIFETIME_S = 7200 };
