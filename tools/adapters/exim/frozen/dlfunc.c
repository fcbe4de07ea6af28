/* SPDX-License-Identifier: MIT */
/*
 * The functions that Exim calls as ${dlfunc{.../slotshare-exim.so}{NAME}{ARGUMENT}...}. Only copies
 * of our configuration from before 0.4.0 use them: see README.md.
 *
 * A function gets up to seven arguments, and sets *yield to the text that replaces the expansion.
 * Exim does not change or free this text. The comment of each function names the option of Exim
 * that calls it, and then has the form "{ARGUMENT}... -> result".
 *
 * Exim's parent process calls slotshare_hold() before routing, and slotshare_begin() before it
 * forks each transport. The transport calls slotshare_event() and slotshare_retry_ip() for each
 * address that it tries. In the end, the parent calls slotshare_retry_pattern() to choose a retry
 * rule.
 */
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/macros.h"
#include "tools/adapters/exim/frozen/exim.h"
#include "tools/adapters/lib/key_value.h"
#include "tools/adapters/lib/recipient_count.h"

/* ---- the last argument: settings ---- */

enum { SECOND_MS = 1000, WAITERS_MAX = 1000000 };

/* The columns: the word, its kind, its field, the least and the greatest value or length, and the
 * factor of a number or the value of a flag. */
#define AT(field) offsetof(struct settings, field)
static const struct key_value_row rows[] = {
    {"name=", KEY_VALUE_TEXT, AT(place.name), 0, SLOTSHARE_NAME_MAX, 0},
    {"directory=", KEY_VALUE_TEXT, AT(place.directory), 0, TEXT_BYTES, 0},
    {"config=", KEY_VALUE_TEXT, AT(place.config), 0, TEXT_BYTES, 0},
    {"mark=", KEY_VALUE_TEXT, AT(mark), 0, TEXT_BYTES, 0},
    {"wait=", KEY_VALUE_NUMBER, AT(wait_ms), 0, WAIT_MAX_S, SECOND_MS},
    {"burst=", KEY_VALUE_NUMBER, AT(burst_ms), 0, WAIT_MAX_S, SECOND_MS},
    {"immediate", KEY_VALUE_FLAG, AT(immediate), 0, 0, 1},
    {"equal", KEY_VALUE_FLAG, AT(equal), 0, 0, 1},
    {"deferred", KEY_VALUE_FLAG, AT(deferred), 0, 0, 1},
    {"alias=", KEY_VALUE_TEXT, AT(alias), 0, TEXT_BYTES, 0},
    {"waiters=", KEY_VALUE_NUMBER, AT(waiters), 0, WAITERS_MAX, 1},
    {"recipients=", KEY_VALUE_NUMBER, AT(recipients), 0, INT32_MAX, 1},
    {"max_rcpt=", KEY_VALUE_NUMBER, AT(max_rcpt), 0, INT32_MAX, 1},
    {"missing=hold", KEY_VALUE_FLAG, AT(hold), 0, 0, 1},
    {"missing=deliver", KEY_VALUE_FLAG, AT(hold), 0, 0, 0},
    {0}};
#undef AT

/* Read the settings. An invalid one keeps its default and is logged. */
static void settings_read(struct settings *out, const char *text) {
    enum { DEFAULT_WAIT_MS = 5000, DEFAULT_WAITERS = 2 };
    static bool logged;
    char line[TEXT_BYTES];

    *out = (struct settings){.wait_ms = DEFAULT_WAIT_MS, .waiters = DEFAULT_WAITERS};
    (void)snprintf(out->text, sizeof out->text, "%s", text);
    const char *invalid_word = key_value_parse(rows, out, out->text, " \t\r\n");
    if (invalid_word != NULL && !logged) {
        (void)snprintf(line, sizeof line, "the adapter knows no setting '%.200s'", invalid_word);
        exim_log(line);
        logged = true;
    }

    /* Without burst=, an immediate delivery waits like any other. */
    out->immediate = out->immediate && out->burst_ms != 0;
    if (out->immediate) {
        out->wait_ms = out->burst_ms;
    }
}

/* ---- the functions ---- */

enum { EXIM_OK = 0, ARGUMENTS_MAX = 7 };

typedef int exim_function(unsigned char **yield, int argc, unsigned char *argv[]);
SLOTSHARE_API exim_function slotshare_hold, slotshare_event, slotshare_begin, slotshare_retry_ip,
    slotshare_retry_pattern, slotshare_awaited, slotshare_pending;

/* Exim wants a pointer to writable text, but does not write to it. Copying the pointer drops the
 * const without a cast. */
static int set_expansion_result(unsigned char **yield, const char *text) {
    if (yield != NULL) {
        memcpy(yield, &text, sizeof text);
    }
    return EXIM_OK;
}

static const char *argument_or_empty(int argc, unsigned char *argv[], int i) {
    if (argv == NULL || i >= argc || i >= ARGUMENTS_MAX) {
        return "";
    }
    return argv[i] != NULL ? (const char *)argv[i] : "";
}

/* Must the mail wait after this result? Without a segment and a configuration, the operator's
 * setting decides. */
static bool mail_must_wait(const struct settings *settings, int result) {
    return slotshare_must_hold(result) || (result != SLOTSHARE_OK && settings->hold);
}

/* The addresses that hold_domains was expanded for. dlfunc has no place for data, so this is
 * global. Deliveries inherit it by fork(). */
static struct recipient_counts seen_addresses;

/* Return the most recipients that this connection can have. That is the lower of two bounds:
 *
 * - The addresses that hold_domains has seen in the domain, or else those of the whole message.
 *   Forced deliveries ignore hold_domains, so they have seen none.
 * - 1 if there is a local part, which Exim has only for a single recipient; otherwise max_rcpt. */
static unsigned count_recipients(const struct settings *settings, const char *domain,
                                 const char *local_part) {
    const unsigned seen_in_domain =
        recipient_count_get(&seen_addresses, /* message = */ NULL, domain);

    /* The first bound matters only without a local part. The connection then has at least two
     * recipients, so a count of 1 cannot be complete, and is treated like none. */
    int64_t count = seen_in_domain;
    if (seen_in_domain <= 1) {
        count = MAX(settings->recipients, 2);
    }

    const int64_t max_count = local_part[0] != '\0' ? 1 : settings->max_rcpt;
    if (max_count != 0) {
        count = MIN(max_count, count);
    }
    return (unsigned)count;
}

/* A forced delivery skips hold_domains, so it has seen no address. */
static bool is_forced_delivery(const char *domain) {
    return recipient_count_get(&seen_addresses, /* message = */ NULL, domain) == 0;
}

/* Must mail wait for each of the hosts in a list? An empty list is checked as the host "", which
 * has the limits that apply to any host. An overlong name is not checked: as the first, it makes
 * the result false, and later it is passed over.
 * @param host  the buffer of HOST_BYTES to which connection->host points */
static bool all_hosts_are_full(const struct settings *settings,
                               const struct slotshare_connection *connection, char *host,
                               const char *hosts) {
    static const char blanks[] = " ,\t\r\n";
    bool is_full = false;

    do {
        hosts += strspn(hosts, blanks);
        const size_t length = strcspn(hosts, blanks);
        if (length < HOST_BYTES) {
            (void)snprintf(host, HOST_BYTES, "%.*s", (int)length, hosts);
            const int result = slot_check_available(settings, connection, /* recipients = */ 1);
            is_full = mail_must_wait(settings, result);
        }
        hosts += length;
    } while (is_full && hosts[strspn(hosts, blanks)] != '\0');
    return is_full;
}

/* hold_domains: {BINDING}{DOMAIN}{HOSTS}{SETTINGS} -> "*": hold; "": do not.
 * HOSTS: in any order, separated by spaces, commas or newlines; none: any host. */
int slotshare_hold(unsigned char **yield, int argc, unsigned char *argv[]) {
    enum { ARG_BINDING, ARG_DOMAIN, ARG_HOSTS, ARG_SETTINGS };
    struct settings settings;
    const char *hosts = argument_or_empty(argc, argv, ARG_HOSTS);
    char host[HOST_BYTES];
    struct slotshare_connection connection = {.binding = argument_or_empty(argc, argv, ARG_BINDING),
                                              .domain = argument_or_empty(argc, argv, ARG_DOMAIN),
                                              .host = host};

    refused_hosts_init();
    settings_read(&settings, argument_or_empty(argc, argv, ARG_SETTINGS));
    recipient_count_add(&seen_addresses, /* message = */ NULL, connection.domain, getpid());

    const bool hold = all_hosts_are_full(&settings, &connection, host, hosts);
    return set_expansion_result(yield, hold ? "*" : "");
}

/* "LOCAL_PART@DOMAIN" of the latest connection. It is kept for a refusal at the greeting, because
 * that event does not pass the local part. */
static char latest_recipient[TEXT_BYTES];
static const char no_slot[] = "slotshare: no slot is free";

/* @return latest_recipient */
static const char *remember_recipient(const char *local_part, const char *domain) {
    (void)snprintf(latest_recipient, sizeof latest_recipient, "%s@%s", local_part, domain);
    return latest_recipient;
}

/* @return "": this process has a slot; otherwise why not */
static const char *acquire_for_recipient(const struct settings *settings,
                                         const struct slotshare_connection *connection,
                                         const char *ends, const char *local_part,
                                         const char *recipient) {
    const struct slotshare_connection to = names_for_limits(settings, connection);
    const unsigned recipients = count_recipients(settings, to.domain, local_part);

    const int result = slot_acquire(settings, &to, recipients, ends);
    if (mail_must_wait(settings, result)) {
        refused_hosts_add(connection->host, recipient);
        return no_slot;
    }
    return "";
}

/* Acquire the slot of the next tcp:connect, while Exim expands retry_include_ip_address. No port is
 * known, so this counts the message, too. Mail that must wait for an earlier host needs no slot. It
 * gets "" here, and on_tcp_connect() refuses it if Exim tries this host.
 * @return "": no slot was refused; otherwise the text of the refusal */
static const char *reserve(const struct settings *settings,
                           const struct slotshare_connection *connection, const char *local_part) {
    const char *recipient = remember_recipient(local_part, connection->domain);
    if (must_wait_for_earlier_refusal(connection->host, recipient, /* is_equal = */ false)) {
        return "";
    }

    const char *refusal =
        acquire_for_recipient(settings, connection, /* ends = */ "", local_part, recipient);
    slot_note_no_connection(settings, connection); /* Exim may not open one after all */
    return refusal;
}

/* @return "": connect; otherwise why not */
static const char *on_tcp_connect(const struct settings *settings,
                                  const struct slotshare_connection *connection, const char *ends,
                                  const char *local_part) {
    const char *recipient = remember_recipient(local_part, connection->domain);
    const bool is_forced = is_forced_delivery(connection->domain);
    refused_hosts_on_connect(connection->host, ends);

    if (settings->deferred && !is_forced) {
        refused_hosts_pass_over();
        return "slotshare: retry time not reached for this host";
    }
    if (must_wait_for_earlier_refusal(connection->host, recipient, settings->equal != 0)) {
        refused_hosts_add(connection->host, /* recipient = */ NULL);
        return "slotshare: mail waits for a slot of another host";
    }
    return acquire_for_recipient(settings, connection, ends, local_part, recipient);
}

enum { REPLY_EVENT, REPLY_DIGITS, REPLY_COLUMNS };

/* The events that have a reply, each with the first digits of the replies that are new in it:
 *
 *     msg:host:defer       the reply to the greeting
 *     msg:rcpt:host:defer  the reply to RCPT
 *     msg:defer            that to MAIL, DATA or the final dot, and again that to the greeting
 *     msg:fail:delivery    a 5xx at any stage, or an earlier 4xx after the last retry
 */
static const char *const replies[][REPLY_COLUMNS] = {{"msg:host:defer", "45"},
                                                     {"msg:rcpt:host:defer", "45"},
                                                     {"msg:defer", "45"},
                                                     {"msg:fail:delivery", "5"}};

/* If the event is one of `replies`, note that the attempt has failed, and report the reply. */
static void report_reply_of_event(const struct settings *settings,
                                  const struct slotshare_connection *to, const char *event,
                                  const char *data) {
    for (size_t i = 0; i < ARRAY_SIZE(replies); i++) {
        if (strcmp(event, replies[i][REPLY_EVENT]) == 0) {
            slot_note_no_connection(settings, to);
            slot_report_smtp_reply(settings, to, data, replies[i][REPLY_DIGITS]);
        }
    }
}

/* event_action: {EVENT}{BINDING}{DOMAIN}{HOST}{ENDS}{SETTINGS}{DATA} -> "": continue; otherwise do
 * not connect. ENDS: "LOCAL PORT REMOTE PORT". tcp:connect needs only the last two, and as DATA the
 * local part of the recipient. The EVENT "reserve" is not Exim's: see reserve().
 *
 *     tcp:connect, reserve     acquire a slot, or refuse; nothing else happens
 *     smtp:connect, smtp:ehlo  count the message, or refuse
 *     tcp:close                release the slot, once the receiver has closed, too
 *     msg:defer                release the unused slots, and then as for the next line
 *     those in `replies`       note that the attempt has failed, and report the receiver's reply
 *
 * refusals.c learns of every event. Other events have no further effect. */
int slotshare_event(unsigned char **yield, int argc, unsigned char *argv[]) {
    enum { ARG_EVENT, ARG_BINDING, ARG_DOMAIN, ARG_HOST, ARG_ENDS, ARG_SETTINGS, ARG_DATA };
    const char *event = argument_or_empty(argc, argv, ARG_EVENT);
    struct slotshare_connection connection = {.binding = argument_or_empty(argc, argv, ARG_BINDING),
                                              .domain = argument_or_empty(argc, argv, ARG_DOMAIN),
                                              .host = argument_or_empty(argc, argv, ARG_HOST)};
    const char *ends = argument_or_empty(argc, argv, ARG_ENDS);
    const char *data = argument_or_empty(argc, argv, ARG_DATA);
    struct settings settings;
    settings_read(&settings, argument_or_empty(argc, argv, ARG_SETTINGS));

    if (strcmp(event, "tcp:connect") == 0) {
        return set_expansion_result(yield, on_tcp_connect(&settings, &connection, ends, data));
    }
    if (strcmp(event, "reserve") == 0) {
        return set_expansion_result(yield, reserve(&settings, &connection, data));
    }

    refused_hosts_on_event(event, connection.domain);
    const struct slotshare_connection to = names_for_limits(&settings, &connection);
    if (strcmp(event, "smtp:connect") == 0 || strcmp(event, "smtp:ehlo") == 0) {
        const int result = slot_on_smtp_greeting(&settings, &to);
        if (mail_must_wait(&settings, result)) {
            refused_hosts_add(connection.host, latest_recipient);
            return set_expansion_result(yield, no_slot);
        }
    }

    if (strcmp(event, "tcp:close") == 0) {
        slots_release_closed(&settings, &to, ends);
    }
    /* The last host has failed, so no address needs an unused slot, but a fallback host may. */
    if (strcmp(event, "msg:defer") == 0) {
        slots_release_closed(&settings, &to, /* closed = */ NULL);
    }

    report_reply_of_event(&settings, &to, event, data);
    return set_expansion_result(yield, "");
}

/* multi_domain: {HOST}{ADDRESS}{DOMAIN} -> "false". Exim expands this in the process that will
 * write the retry database, before it forks the deliveries. So this process can learn which hosts
 * they were refused. */
int slotshare_begin(unsigned char **yield, int argc, unsigned char *argv[]) {
    enum { ARG_HOST, ARG_ADDRESS, ARG_DOMAIN };

    refused_hosts_init();
    refused_hosts_prepare_child(argument_or_empty(argc, argv, ARG_HOST),
                                argument_or_empty(argc, argv, ARG_ADDRESS),
                                argument_or_empty(argc, argv, ARG_DOMAIN));
    slots_prepare_for_fork();
    return set_expansion_result(yield, "false");
}

/* retry_include_ip_address: {HOST}{ADDRESS}{DOMAIN} -> "no" after a refusal. Then the retry record
 * has another key than those of real failures, and Exim never looks it up. The same holds for an
 * address that was passed over, but not for the host's other addresses: under that key Exim could
 * find the record of another message, skip them, and deliver to the backup. */
int slotshare_retry_ip(unsigned char **yield, int argc, unsigned char *argv[]) {
    enum { ARG_HOST, ARG_ADDRESS, ARG_DOMAIN };
    const bool was_not_tried = refused_hosts_on_retry_check(
        argument_or_empty(argc, argv, ARG_HOST), argument_or_empty(argc, argv, ARG_ADDRESS),
        argument_or_empty(argc, argv, ARG_DOMAIN));
    return set_expansion_result(yield, was_not_tried ? "no" : "yes");
}

/* Return the host that the mail of this process waits for, or "". With the argument {doubtful},
 * return doubtful_host() instead. */
int slotshare_awaited(unsigned char **yield, int argc, unsigned char *argv[]) {
    const bool doubtful = strcmp(argument_or_empty(argc, argv, 0), "doubtful") == 0;
    return set_expansion_result(yield, doubtful ? doubtful_host() : awaited_host());
}

/* {DOMAIN} -> the number of its addresses that hold_domains was expanded for. */
int slotshare_pending(unsigned char **yield, int argc, unsigned char *argv[]) {
    static char text[sizeof "4294967295"];
    (void)snprintf(text, sizeof text, "%u",
                   recipient_count_get(&seen_addresses, /* message = */ NULL,
                                       argument_or_empty(argc, argv, 0)));
    return set_expansion_result(yield, text);
}

/* Return the pattern of the retry rule for the hosts that were refused or passed over. With the
 * argument {domains}, return that for the recipients whose mail waits. */
int slotshare_retry_pattern(unsigned char **yield, int argc, unsigned char *argv[]) {
    const bool of_domains = strcmp(argument_or_empty(argc, argv, 0), "domains") == 0;
    const char *regex = of_domains ? refused_domains_retry_regex() : refused_hosts_retry_regex();
    return set_expansion_result(yield, regex);
}
