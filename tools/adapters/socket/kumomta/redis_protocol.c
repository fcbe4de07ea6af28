/* SPDX-License-Identifier: MIT */
/*
 * Answer the requests that KumoMTA sends to what it takes for a Redis server. A request is an array
 * of words, and the table `requests` at the end maps the first word to a function. There are four
 * groups, which docs/internals/kumomta-requests.md lists:
 *
 * - Leases. KumoMTA acquires one before it connects, extends it before each message, and releases
 *   it at the end. It chooses the lease's name and id. A lease with a name of slotshare holds
 *   slots.
 * - CL.THROTTLE, for rate limits (redis_throttle.c).
 * - Requests that only our Lua module (slotshare.lua) sends.
 * - Commands with which any Redis client sets up its connection.
 *
 * The table bounds the number of words, so each function can index the required ones without a
 * check.
 */
#include <hiredis.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "base/macros.h"
#include "conf/base/sender.h"
#include "shm/system/clock.h"
#include "tools/adapters/lib/key_value.h"
#include "tools/adapters/socket/base/outcome.h"
#include "tools/adapters/socket/kumomta/kumomta.h"
#include "tools/adapters/socket/kumomta/redis_names.h"
#include "tools/adapters/socket/kumomta/redis_pending_lease.h"
#include "tools/adapters/socket/kumomta/redis_ready_queue.h"
#include "tools/adapters/socket/kumomta/redis_reply.h"
#include "tools/adapters/socket/kumomta/redis_slow_start.h"
#include "tools/adapters/socket/kumomta/redis_throttle.h"
#include "tools/lib/safe_call.h"

enum { WORDS_MAX = 8 };

#define UNIX_TIME_MAX_S 1e12
#define LEASE_LIMIT_MAX 1e18

/* ---- names ---- */

/* Does an entry without leases still hold something that must be remembered? */
static bool entry_has_state(const struct name_entry *entry) {
    if (entry->refilled_at > (double)service_clock() || entry->shared_until > service_clock()) {
        return true;
    }
    if (entry->site != NULL) {
        return true;
    }
    return entry->quiet_until > service_clock() || entry->slow_until > service_clock();
}

static void sweep_hash_chain(struct service *service, struct name_entry **link) {
    while (*link != NULL) {
        struct name_entry *entry = *link;
        ready_queue_expire_old_entries(service, entry);
        const unsigned lease_count = lease_sweep(service, &entry->leases);

        if (lease_count > 0 || entry_has_state(entry)) {
            link = &entry->next;
        } else {
            *link = entry->next;
            service->kumomta->name_entry_count--;
            free(entry);
        }
    }
}

void redis_sweep_leases_and_names(struct service *service) {
    for (struct name_entry **chain = service->kumomta->names;
         chain < service->kumomta->names + NAME_HASHES; chain++) {
        sweep_hash_chain(service, chain);
    }
}

/* ---- leases ---- */

/* Answer EVALSHA SCRIPT KEY_COUNT NAME NOW EXPIRES LIMIT ID: give a lease if there are fewer than
 * LIMIT. The script differs between versions of KumoMTA, but its arguments do not. */
static void answer_lease_acquisition(struct service *service, struct client *client, char **word) {
    enum { KEY_COUNT = 2, NAME = 3, NOW = 4, EXPIRES = 5, LIMIT = 6, ID = 7 };
    const char *name = word[NAME];
    const char *id = word[ID];
    double start = 0;
    double expires = 0;
    double limit = 0;

    const bool has_valid_names = strcmp(word[KEY_COUNT], "1") == 0 &&
                                 strlen(id) == LEASE_ID_BYTES - 1 &&
                                 strlen(name) <= NAME_LENGTH_MAX;
    if (!has_valid_names || !key_value_parse_number(word[NOW], 0, UNIX_TIME_MAX_S, &start) ||
        !key_value_parse_number(word[EXPIRES], 0, UNIX_TIME_MAX_S, &expires) ||
        !key_value_parse_number(word[LIMIT], 0, LEASE_LIMIT_MAX, &limit)) {
        redis_append_error(client, "not a lease of KumoMTA");
        return;
    }

    struct lease_name parts;
    const int64_t duration_ms = (int64_t)((expires - start) * 1000);
    const enum name_kind kind = kumomta_parse_lease_name(&parts, name);
    struct name_entry *entry = *names_find_link(service, name);
    if (kind == NAME_INVALID) {
        static const char advice[] = "write the name as: slotshare binding=B domain=D host=SITE";
        names_log_why_mail_waits(service, name, advice);
        redis_append_error(client, advice);
        return;
    }

    /* The sweep returns how many leases are left. */
    const bool is_at_limit = entry != NULL && lease_sweep(service, &entry->leases) >= limit;
    if (is_at_limit || (kind == NAME_SLOT && service->kumomta->end_at != 0)) {
        redis_append_lease_refusal(client);
    } else if (kind == NAME_SLOT) {
        pending_lease_acquire(service, client, name, id, duration_ms);
    } else {
        pending_lease_grant(service, client, name, id, duration_ms, &(struct site_slots){0});
    }
}

/* Its slots, if it has any, must be from the segment that is open now. */
static bool is_valid_lease_with_id(const struct service *service, const struct lease *lease,
                                   const char *id) {
    if (lease_is_over(lease) || strcmp(lease->id, id) != 0) {
        return false;
    }
    return lease->segment == 0 || lease->segment == service->segment.generation;
}

/* Sweep the leases of a name, and return that with this id if it is still valid. NULL: none. */
static struct lease *sweep_and_find_lease(struct service *service, const char *name,
                                          const char *id) {
    struct name_entry *entry = *names_find_link(service, name);
    if (entry == NULL || id[0] == '\0') {
        return NULL;
    }

    (void)lease_sweep(service, &entry->leases);
    struct lease *lease = entry->leases;
    while (lease != NULL && !is_valid_lease_with_id(service, lease, id)) {
        lease = lease->next;
    }
    return lease;
}

/* Shorten the turn of a lease whose slot is in excess and must be released by a deadline, and note
 * that the slots of its name move between nodes. The turn may use a third of the time that is left,
 * so that the connection's last message ends before the deadline.
 * @param deadline  in ms of CLOCK_BOOTTIME */
static void shorten_turn(struct name_entry *entry, struct kumomta_lease *lease, uint64_t deadline,
                         int64_t now) {
    enum { SHARED_MS = 60000, TURN_DIVISOR = 3 };
    const int64_t left_ms = (int64_t)deadline - clock_read_ms(CLOCK_BOOTTIME);
    const int64_t latest = now + left_ms / TURN_DIVISOR;

    lease->turn_until = MIN(latest, lease->turn_until);
    entry->shared_until = now + SHARED_MS;
}

/* Update the turn of a lease, and return whether its connection must end: because this program
 * ends, or because more slots are in use than this node may have.
 *
 * A node that begins to send gets a slot at once. But a slot that moves back and forth between
 * nodes would spend its time on greetings. So while slots move, a new connection has a turn, during
 * which it may keep a slot that is in excess. */
static bool update_turn_and_check_excess(const struct service *service, struct name_entry *entry,
                                         struct lease *lease) {
    const int64_t now = service_clock();
    if (service->kumomta->end_at != 0 && lease->slots.count > 0) {
        return true;
    }

    for (unsigned i = 0; i < lease->slots.count; i++) {
        uint64_t deadline = UINT64_MAX;
        if (slotshare_excess(service->segment.handle, lease->slots.slot[i], &deadline) !=
            SLOTSHARE_EXCESS) {
            continue;
        }
        if (deadline == UINT64_MAX) {
            return true;
        }

        shorten_turn(entry, kumomta_lease_of(lease), deadline, now);
        if (now >= kumomta_lease_of(lease)->turn_until) {
            return true;
        }
    }
    return false;
}

/* Note that a connection of a lease is active. The lease must exist, so that its name has an entry.
 * @return its ready queue; NULL: there is none */
static const struct ready_queue *
record_queue_activity(struct service *service, const struct client *client, const char *name_text) {
    struct lease_name name;
    if (kumomta_parse_lease_name(&name, name_text) != NAME_SLOT) {
        return NULL;
    }

    const pid_t pid = client->pid;
    const struct name_entry *entry = *names_find_link(service, name_text);
    return ready_queue_find_and_update(service, pid, &name, entry->leases, SILENT_MS);
}

/* An extension shows that the ready queue is not halted. That helps to find the connections of its
 * released leases: see close_detect.h. */
static void note_extension_in_released_leases(const struct name_entry *entry) {
    for (struct lease *lease = entry->leases; lease != NULL; lease = lease->next) {
        if (lease_is_over(lease)) {
            candidates_on_lease_extension(&kumomta_lease_of(lease)->candidates, service_clock());
        }
    }
}

/* @param expires_s  in Unix time */
static void extend_lease(struct lease *lease, const double *expires_s) {
    struct kumomta_lease *kumomta_lease = kumomta_lease_of(lease);

    kumomta_lease->used_at = service_clock();
    lease->until =
        kumomta_lease->used_at + (int64_t)(*expires_s * 1000) - clock_read_ms(CLOCK_REALTIME);

    /* From now on, the lease can have a connection. */
    if (lease->segment != 0) {
        const bool must_search = lease->same_netns && lease->slots.limited;
        kumomta_lease->search = must_search ? CANDIDATES_LATER : CANDIDATES_FOUND;
    }
}

/* The words of a request ZADD. */
enum { ZADD_NAME = 1, ZADD_EXPIRES = 4, ZADD_ID = 5 };

/* Review a lease that the request ZADD in `word` has extended, and note the activity of its queue.
 * @return false: its connection must end */
static bool review_extended_lease(struct service *service, const struct client *client, char **word,
                                  struct name_entry *entry, struct lease *lease) {
    if (update_turn_and_check_excess(service, entry, lease)) {
        return false;
    }

    const struct ready_queue *queue = record_queue_activity(service, client, word[ZADD_NAME]);
    return ready_queue_is_covered_by_slots(queue, &lease->slots);
}

/* Answer ZADD NAME XX CH EXPIRES ID: extend a lease. KumoMTA does that before it connects, and
 * before each message. If it cannot, it ends the connection. */
static void answer_lease_extension(struct service *service, struct client *client, char **word) {
    struct lease *lease = sweep_and_find_lease(service, word[ZADD_NAME], word[ZADD_ID]);
    double expires_s = 0;
    if (!key_value_parse_number(word[ZADD_EXPIRES], 0, UNIX_TIME_MAX_S, &expires_s)) {
        redis_append_error(client, "not a time");
        return;
    }

    struct name_entry *entry = *names_find_link(service, word[ZADD_NAME]);
    if (lease != NULL) {
        note_extension_in_released_leases(entry);
        extend_lease(lease, &expires_s);
    }
    const bool may_continue =
        lease != NULL && review_extended_lease(service, client, word, entry, lease);
    redis_append_number(client, may_continue ? 1 : 0);
}

/* Answer ZREM NAME ID: release a lease. KumoMTA does that just after it has closed the connection,
 * or before it sends QUIT. So look at the connections before the answer. */
static void answer_lease_release(struct service *service, struct client *client, char **word) {
    enum { NAME = 1, ID = 2 };
    struct lease *lease = sweep_and_find_lease(service, word[NAME], word[ID]);
    if (lease != NULL) {
        (void)record_queue_activity(service, client, word[NAME]);
        lease_end(service, lease);
        service->kumomta->outgoing_table.at = 0; /* read them again, even in the same millisecond */

        struct name_entry *entry = *names_find_link(service, word[NAME]);
        (void)lease_sweep(service, &entry->leases);
    }
    redis_append_number(client, lease != NULL);
}

/* ---- requests of the Lua module ---- */

/* Answer DOMAIN SITE DOMAIN: KumoMTA has mail for this domain, which belongs to the site. */
static void answer_domain_command(struct service *service, struct client *client, char **word) {
    enum { SITE = 1, DOMAIN = 2 };
    ready_queue_note_domain(service, word[SITE], kumomta_domain_without_port(word[DOMAIN]));
    client_append(client, "+OK\r\n");
}

static enum counted_before parse_counted_before(const char *word) {
    if (strcmp(word, "1") == 0) {
        return COUNTED_FOR_THIS_ATTEMPT;
    }
    return strcmp(word, "2") == 0 ? COUNTED_FOR_EARLIER_ATTEMPT : COUNTED_NEVER;
}

/* Answer SENDER TENANT DOMAIN SITE COUNTED: a message is about to enter a ready queue, in which
 * its tenant is no longer known. The answer is -1 if it must wait, and otherwise the seconds for
 * which it counts. */
static void answer_tenant_admission_query(struct service *service, struct client *client,
                                          char **word) {
    enum { TENANT = 1, DOMAIN = 2, SITE = 3, COUNTED = 4 };
    char identity[SLOTSHARE_BINDING_MAX + 1];
    const struct slotshare_connection to = {.binding = identity,
                                            .domain = kumomta_domain_without_port(word[DOMAIN]),
                                            .host = word[SITE]};
    int64_t window_ms = 0;

    (void)slotshare_with_sender(identity, NULL, word[TENANT]);
    int result = service_ensure_segment_open(service);
    if (result == SLOTSHARE_OK) {
        result = site_count_message_for_sender(service->segment.handle, &to,
                                               parse_counted_before(word[COUNTED]), &window_ms);
        service_handle_error(service, result);
    }

    if (result != SLOTSHARE_OK) {
        struct slotshare_explanation why;
        char text[REASON_BYTES];
        (void)snprintf(text, sizeof text, "mail of KumoMTA waits for its tenant %s: %s",
                       identity_split(identity).sender,
                       names_explain_refusal(service, result, &why));
        /* Use one name for all tenants, or they could fill the table. */
        names_log_once_a_minute(service, INTERNAL_NAME_PREFIX "tenants", text);
    }

    const int64_t answer = result == SLOTSHARE_OK ? window_ms / 1000 : -1;
    client_append(client, ":%" PRId64 "\r\n", answer);
}

/* Answer START: this kumod has no mail in its ready queues yet. */
static void answer_kumod_started(struct service *service, struct client *client, char **word) {
    (void)word;
    ready_queue_note_kumod_start(service, client->pid);
    client_append(client, "+OK\r\n");
}

/* Answer CLOSED SOURCE SITE BEST ALL with those of ALL hosts that are closed, or with none if the
 * BEST ones all are, because their mail must not go to a backup. */
static void answer_closed_hosts_query(struct service *service, struct client *client, char **word) {
    enum { SOURCE = 1, SITE = 2, BEST = 3, ALL = 4 };
    struct slotshare_connection to = {.binding = kumomta_binding_of_source(word[SOURCE]),
                                      .host = word[BEST]};
    char closed[LINE_BYTES / 4] = "";

    if (service->segment.handle != NULL &&
        !site_all_hosts_are_closed(service->segment.handle, &to, SITE_ONLY_IF_CLOSED)) {
        to.host = word[ALL];
        site_list_closed_hosts(service->segment.handle, &to, /* skip = */ NULL, closed,
                               sizeof closed);
    }
    if (closed[0] != '\0') {
        pending_lease_note_skipped_hosts(service, to.binding, word[SITE]);
    }

    client_append(client, "$%zu\r\n%s\r\n", strlen(closed), closed);
}

/* Answer BLOCKED with a hash of the client's requests that wait for a closed host beside an open
 * one; 0: none. At each new hash, the Lua module makes KumoMTA configure its sites again. */
static void answer_blocked_requests_query(struct service *service, struct client *client,
                                          char **word) {
    (void)word;
    client_append(client, ":%" PRIu32 "\r\n", pending_lease_hash_blocked(service, client->pid));
}

/* Have replies lowered a limit of this connection? They do not with `back_off = no`, or if the
 * limit is only observed. */
static bool is_throttled_by_reply(struct service *service, const struct slotshare_connection *to) {
    struct slotshare_explanation why;
    if (slotshare_explain(service->segment.handle, to, &why) != SLOTSHARE_OK) {
        return false;
    }

    for (uint32_t i = 0; i < why.count; i++) {
        if (limits_read_details(service->segment.handle, &why.counter[i], NULL).cause ==
            SLOTSHARE_CAUSE_REPLY) {
            return true;
        }
    }
    return false;
}

/* "Too fast" can also be the reply to a message, but then the record names a peer. */
static bool refuses_connection(int meaning, bool has_peer) {
    return meaning == SLOTSHARE_REPLY_TOO_MANY ||
           (meaning == SLOTSHARE_REPLY_TOO_FAST && !has_peer);
}

/* Set to->host to one host: from the peer, unless that is empty, and else from the site.
 * @param host  storage for the name */
static void choose_host_of_record(struct service *service, struct slotshare_connection *to,
                                  const char *peer, char host[HOST_BYTES]) {
    if (peer[0] != '\0') {
        to->host = peer;
    }
    site_choose_host(service->segment.handle, to, host);
    to->host = host;
}

static void omit_invalid_names(struct service *service, struct slotshare_connection *to) {
    bool has_omitted_one;
    do {
        has_omitted_one = limits_omit_invalid_name(service->segment.handle, to);
    } while (has_omitted_one);
}

/* Answer REPORT SITE QUEUE PEER RESPONSE, which are fields of a log record, with the number of
 * receivers' replies in it. The record names no peer if all hosts have refused the connection. */
static void answer_log_record(struct service *service, struct client *client, char **word) {
    enum { SITE = 1, QUEUE = 2, PEER = 3, RESPONSE = 4 };
    struct slotshare_connection to;
    char host[HOST_BYTES], reply[REASON_BYTES];
    const char *rest = word[RESPONSE];
    int reply_count = 0;

    if (service->segment.handle != NULL && kumomta_parse_log_record(&to, word[SITE], word[QUEUE])) {
        const struct slotshare_connection queue = to;
        const bool has_peer = word[PEER][0] != '\0';

        choose_host_of_record(service, &to, word[PEER], host);
        omit_invalid_names(service, &to);

        bool was_refused = false;
        while (kumomta_next_smtp_reply_in_log(&rest, reply, sizeof reply)) {
            const int meaning = slotshare_report_closed(service->segment.handle, &to, reply);
            if (meaning >= 0) {
                reply_count++;
            }
            if (refuses_connection(meaning, has_peer)) {
                was_refused = true;
            }
        }

        if (was_refused && is_throttled_by_reply(service, &to)) {
            slow_start_note_refusal(service, queue.binding, queue.host);
        }
    }
    redis_append_number(client, reply_count);
}

/* Answer OUTCOME SITE QUEUE PEER RESPONSE ID AGE, which are from the log record of an attempt, with
 * whether it was recorded. A response without a receiver's reply means that no host was reached. */
static void answer_outcome_of_attempt(struct service *service, struct client *client, char **word) {
    enum { SITE = 1, QUEUE = 2, PEER = 3, RESPONSE = 4, ID = 5, AGE = 6 };
    struct request request = {.message = word[ID]};
    double age_s = 0;
    if (service->segment.handle == NULL ||
        !key_value_parse_number(word[AGE], 0, INT32_MAX, &age_s) ||
        !kumomta_parse_log_record(&request.to, word[SITE], word[QUEUE])) {
        redis_append_number(client, 0);
        return;
    }

    char host[HOST_BYTES], reply[REASON_BYTES];
    choose_host_of_record(service, &request.to, word[PEER], host);
    request.queued_ms = 1000 * (int64_t)age_s;

    const char *rest = word[RESPONSE];
    enum mail_outcome outcome = MAIL_UNREACHABLE;
    if (kumomta_next_smtp_reply_in_log(&rest, reply, sizeof reply)) {
        outcome = reply[0] == '2' ? MAIL_ACCEPTED : outcome_of_refusal(reply);
        request.reply = reply;
    }
    record_outcome(service, &request, outcome);
    if (service->server == NULL) {
        service->server = "KumoMTA";
    }
    redis_append_number(client, 1);
}

/* ---- the commands of Redis itself ---- */

/* Answer HELLO [2|3 [AUTH USER PASSWORD] [SETNAME NAME]]. The other answers are the same in both
 * versions of the protocol. */
static void answer_hello(struct service *service, struct client *client, char **word) {
    const char *version = word[1] != NULL ? word[1] : "2";
    (void)service;
    if (strcmp(version, "2") != 0 && strcmp(version, "3") != 0) {
        client_append(client, "-NOPROTO unsupported protocol version\r\n");
        return;
    }

    /* Seven pairs follow: as a map in version 3, and as an array in version 2. */
    client_append(client, version[0] == '3' ? "%%7\r\n" : "*14\r\n");
    client_append(client,
                  "$6\r\nserver\r\n$9\r\nslotshare\r\n$7\r\nversion\r\n$%zu\r\n%s\r\n"
                  "$5\r\nproto\r\n:%s\r\n$2\r\nid\r\n:1\r\n$4\r\nmode\r\n$10\r\nstandalone\r\n"
                  "$4\r\nrole\r\n$6\r\nmaster\r\n$7\r\nmodules\r\n*0\r\n",
                  strlen(slotshare_version()), slotshare_version(), version);
}

/* Answer COMMAND INFO NAME. If CL.THROTTLE were missing, KumoMTA would send a script for it. CLOSED
 * shows the Lua module that this service knows all its requests. */
static void answer_command_info(struct service *service, struct client *client, char **word) {
    (void)service;
    if (strcasecmp(word[2], "CL.THROTTLE") == 0) {
        client_append(client, "*1\r\n*1\r\n$11\r\ncl.throttle\r\n");
    } else if (strcasecmp(word[2], "CLOSED") == 0) {
        client_append(client, "*1\r\n*1\r\n$6\r\nclosed\r\n");
    } else {
        client_append(client, "*1\r\n*-1\r\n");
    }
}

/* AUTH, SELECT and CLIENT come first if the URL has a password or a database. The permissions of
 * the socket decide who can connect, and there is only one database. */
static const struct {
    const char *verb;
    size_t min_words, max_words; /* including the verb */
    void (*answer)(struct service *, struct client *, char **word);
    const char *text; /* a fixed answer, instead of the function */
} requests[] = {
    {.verb = "EVALSHA", .min_words = 8, .max_words = 8, .answer = answer_lease_acquisition},
    {.verb = "ZADD", .min_words = 6, .max_words = 6, .answer = answer_lease_extension},
    {.verb = "ZREM", .min_words = 3, .max_words = 3, .answer = answer_lease_release},
    {.verb = "CL.THROTTLE", .min_words = 6, .max_words = 6, .answer = answer_cl_throttle},
    {.verb = "COMMAND", .min_words = 3, .max_words = 3, .answer = answer_command_info},
    {.verb = "HELLO", .min_words = 1, .max_words = 7, .answer = answer_hello},
    {.verb = "PING", .min_words = 1, .max_words = 1, .text = "+PONG\r\n"},
    {.verb = "AUTH", .min_words = 2, .max_words = 3, .text = "+OK\r\n"},
    {.verb = "SELECT", .min_words = 2, .max_words = 2, .text = "+OK\r\n"},
    {.verb = "CLIENT", .min_words = 2, .max_words = 4, .text = "+OK\r\n"},
    {.verb = "DOMAIN", .min_words = 3, .max_words = 3, .answer = answer_domain_command},
    {.verb = "SENDER", .min_words = 5, .max_words = 5, .answer = answer_tenant_admission_query},
    {.verb = "START", .min_words = 1, .max_words = 1, .answer = answer_kumod_started},
    {.verb = "CLOSED", .min_words = 5, .max_words = 5, .answer = answer_closed_hosts_query},
    {.verb = "BLOCKED", .min_words = 1, .max_words = 1, .answer = answer_blocked_requests_query},
    {.verb = "OUTCOME", .min_words = 7, .max_words = 7, .answer = answer_outcome_of_attempt},
    {.verb = "REPORT", .min_words = 5, .max_words = 5, .answer = answer_log_record},
};

/* Is this a string without NUL bytes? */
static bool is_text(const struct redisReply *word) {
    return word->type == REDIS_REPLY_STRING && strlen(word->str) == (size_t)word->len;
}

void redis_answer(struct service *service, struct client *client,
                  const struct redisReply *request) {
    char *words[WORDS_MAX + 1] = {0}; /* ends with NULL */

    /* A request is a short array of strings. */
    bool is_valid = request->type == REDIS_REPLY_ARRAY && request->elements > 0 &&
                    request->elements <= WORDS_MAX;
    for (size_t i = 0; is_valid && i < request->elements; i++) {
        const struct redisReply *word = request->element[i];
        is_valid = is_text(word);
        words[i] = word->str;
    }

    /* An invalid request gets the same error as an unknown one. */
    for (size_t i = 0; is_valid && i < ARRAY_SIZE(requests); i++) {
        const bool count_fits = request->elements >= requests[i].min_words &&
                                request->elements <= requests[i].max_words;
        if (!count_fits || strcasecmp(words[0], requests[i].verb) != 0) {
            continue;
        }

        if (requests[i].text != NULL) {
            client_append(client, "%s", requests[i].text);
        } else {
            requests[i].answer(service, client, words);
        }
        return;
    }
    redis_append_error(client,
                       "unknown command: this is slotshare-socket, and answers KumoMTA only");
}
