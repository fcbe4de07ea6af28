/* SPDX-License-Identifier: MIT */
/* The report must show waiting mail under a limit that holds it. The day judges that by itself,
 * from the segment's counts and from its own deliveries. A report follows a listing of the queue,
 * so only what has lasted for two listings is judged. */
#include "tests/adapters/postfix/watcher/day.h"
#include "tools/adapters/postfix/watcher/base/segment.h"

enum { LASTING_MS = 25000, LIMITS = HOSTS + SENDERS }; /* those of the hosts come first */

static int64_t full_at[LIMITS];             /* when each may last have held some message */
static int64_t fitted_at[MESSAGES_MAX];     /* when each last had room, or did not wait */
static int64_t unreserved_at[MESSAGES_MAX]; /* when not only reservations last kept each out */

struct name {
    char text[128];
};

static struct name name_of(int limit, const char *suffix) {
    struct name name;
    if (limit < HOSTS) {
        snprintf(name.text, sizeof name.text, "limit:%s%s", host_names[limit], suffix);
    } else {
        snprintf(name.text, sizeof name.text, "limit:each,sender:s%d%s", limit - HOSTS, suffix);
    }
    return name;
}

static bool applies(int limit, const struct message *message) {
    const struct domain *domain = &domains[message->domain];
    const int host = limit - (int)domain->first_host;
    return limit == HOSTS + message->sender || (host >= 0 && host < domain->hosts);
}

struct room {
    int left[MEASURES];
};

static struct room read_room(int limit) {
    static const char *const suffixes[MEASURES] = {"", ",starts", ",messages", ",recipients"};
    const struct allowance *allowance = limit < HOSTS ? &plan.host[limit] : &plan.sender;
    struct room room;
    for (enum measure i = 0; i < MEASURES; i++) {
        struct slotshare_explanation why;
        room.left[i] = INT32_MAX;
        if (allowance->most[i] != 0) {
            NEED(slotshare_explain_counter(segment.handle, name_of(limit, suffixes[i]).text,
                                           &why) == SLOTSHARE_OK);
            room.left[i] = allowance->most[i] - why.counter[0].in_use;
        }
    }
    return room;
}

static bool is_under_way(const struct message *message) {
    return message->place == IN_DELIVERY ||
           (message->place == ACTIVE && message->reason[0] != '\0');
}

/* A delivery that hangs surely has a reservation, and any other can have one. */
static struct room without_deliveries(struct room room, int limit, bool only_hanging) {
    for (const struct message *at = plan.message; at < plan.message + plan.messages; at++) {
        if (is_under_way(at) && applies(limit, at) && (at->hangs || !only_hanging)) {
            room.left[MESSAGES]--;
            room.left[RECIPIENTS] -= at->recipients;
        }
    }
    return room;
}

static bool fits(struct room room, const struct message *message) {
    return room.left[CONNECTIONS] > 0 && room.left[SESSIONS] > 0 && room.left[MESSAGES] > 0 &&
           room.left[RECIPIENTS] >= message->recipients;
}

/* Whatever its limits say, mail can wait for a dead next hop, or for the processes of retries. */
static bool can_wait_for_no_limit(const struct message *message) {
    int retries = 0;
    for (const struct message *at = plan.message; at < plan.message + plan.messages; at++) {
        const bool is_retry = is_under_way(at) && at->reason[0] != '\0';
        if (is_retry && applies((int)domains[at->domain].first_host, message)) {
            return true;
        }
        retries += is_retry;
    }
    return retries >= plan.processes / 2 || message->domain == DOMAIN_DEAD;
}

static void observe(void) {
    bool is_held[MESSAGES_MAX] = {false}, is_reserved[MESSAGES_MAX] = {false};
    for (int limit = 0; limit < LIMITS; limit++) {
        const struct room unused = read_room(limit);
        const struct room most = without_deliveries(unused, limit, true);
        const struct room least = without_deliveries(unused, limit, false);
        for (int i = 0; i < plan.messages; i++) {
            const struct message *message = &plan.message[i];
            if (message->place == UNBORN || message->place == GONE || !applies(limit, message)) {
                continue;
            }

            if (!fits(least, message)) {
                full_at[limit] = day_ms;
            }
            const bool has_choice = limit < HOSTS && domains[message->domain].hosts > 1;
            if (!message->had_mishap && !has_choice && !fits(most, message)) {
                is_held[i] |= message->place == DEFERRED;
                is_reserved[i] |= limit >= HOSTS && fits(unused, message);
            }
        }
    }

    for (int i = 0; i < plan.messages; i++) {
        if (!is_held[i] || can_wait_for_no_limit(&plan.message[i])) {
            fitted_at[i] = day_ms;
        }
        if (!is_reserved[i]) {
            unreserved_at[i] = day_ms;
        }
    }
}

static bool shows_mail_under(const struct mail_report *report, int limit) {
    const struct mail_row *row = mail_report_find_row(report, name_of(limit, "").text);
    return row != NULL && row->rank == MAIL_RANK_HOLDS && row->mail.queued > 0;
}

void check_reasons(const struct mail_report *report) {
    bool is_right[LIMITS];
    observe();
    for (int limit = 0; limit < LIMITS; limit++) {
        const bool is_shown = shows_mail_under(report, limit);
        if (is_shown) {
            trace("the report has mail under %s", name_of(limit, "").text);
        }
        is_right[limit] = is_shown && day_ms - full_at[limit] < LASTING_MS;
        if (limit >= HOSTS && is_shown && !is_right[limit]) {
            fail("wrong reason: %s has room", name_of(limit, "").text);
        }
    }

    for (int i = 0; i < plan.messages; i++) {
        bool has_reason = day_ms - fitted_at[i] < LASTING_MS || plan.message[i].place != DEFERRED;
        for (int limit = 0; limit < LIMITS && !has_reason; limit++) {
            has_reason = is_right[limit] && applies(limit, &plan.message[i]);
        }
        if (!has_reason) {
            fail("wrong reason: M%d is under no limit that holds it", i);
        }
    }
}

void check_retry(const struct message *message) {
    observe();
    if (day_ms - unreserved_at[message->number] > LASTING_MS) {
        fail("loop: M%d is retried while its sender's room is reserved", message->number);
    }
}
