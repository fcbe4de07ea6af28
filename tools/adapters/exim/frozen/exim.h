/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The parts of the adapter for Exim's ${dlfunc}. They run inside Exim's processes, which have one
 * thread, and are often forked and killed. So this code must not crash, block for longer than
 * configured, or leave a process behind.
 */
#include <slotshare/slotshare.h>
#include <stdbool.h>
#include <stdint.h>

#include "tools/lib/safe_call.h"

enum { HOST_BYTES = SLOTSHARE_DOMAIN_MAX + 1, TEXT_BYTES = 512, WAIT_MAX_S = 600 };

/** The settings in the last argument, "NAME=VALUE NAME=VALUE ...". */
struct settings {
    char text[4 * TEXT_BYTES]; /**< the words, which the other fields point to */
    struct segment_location place;
    const char *mark;  /**< file that exists after a problem was logged */
    int64_t wait_ms;   /**< longest wait for a slot, per delivery process */
    int64_t burst_ms;  /**< the same for an immediate delivery; 0: as for others */
    int64_t immediate; /**< nonzero: no queue runner has started this delivery */
    int64_t equal;    /**< nonzero: the host has the MX priority of the one that refused the mail */
    int64_t deferred; /**< nonzero: the host has deferred this mail, and its retry time is not
                         reached */
    /** The configured name of a smarthost: see use_host_alias_if_it_has_limits(). */
    const char *alias;
    int64_t waiters;    /**< hold mail before routing if so many wait; 0: never wait */
    int64_t recipients; /**< of the whole message, as Exim has received it */
    int64_t max_rcpt;   /**< most recipients in one connection */
    int64_t hold;       /**< nonzero: without a segment and a configuration, hold mail */
};

/* ---- attach.c ---- */

/** Write a line to Exim's main log, or to stderr if there is none (in tests). */
void exim_log(const char *text);

/** As safe_call(). Each problem is logged once per mark file, or once per process without one. */
int call_segment_and_log_errors(const struct settings *settings, struct call *call,
                                int (*function)(struct call *));

/* ---- slots.c ---- */

/** Acquire a slot for a connection, or keep that of the last one if it could not be opened.
 * @param ends  "LOCAL PORT REMOTE PORT"; the first two are not known yet
 * @return as slotshare_acquire_for() */
int slot_acquire(const struct settings *settings, const struct slotshare_connection *connection,
                 unsigned recipients, const char *ends);

/** Count the message if slot_acquire() has not, because the receiver has greeted.
 * @return as slotshare_message_for() */
int slot_on_smtp_greeting(const struct settings *settings,
                          const struct slotshare_connection *connection);

/** Note that the last slot has no connection, because the attempt has failed, or has not begun. The
 * slot can serve the next address, but ends with this process. */
void slot_note_no_connection(const struct settings *settings,
                             const struct slotshare_connection *connection);

/**
 * Release the slots of all connections that this process no longer has, unless another process has
 * them.
 * @param closed  "LOCAL PORT ...": a connection that this process has just closed. If it is
 * limited, first wait until the receiver has closed it, too, but for at most 2 s. NULL: none
 */
void slots_release_closed(const struct settings *settings,
                          const struct slotshare_connection *connection, const char *closed);

/** Return the configured name of a smarthost in place of its canonical one, if limits apply to it.
 */
struct slotshare_connection names_for_limits(const struct settings *settings,
                                             const struct slotshare_connection *connection);

/* ---- boxes.c ---- */

/** Call this before each child is forked, because it can return its connection to this process. */
void slots_prepare_for_fork(void);

/** Put a copy of a descriptor into the box. A child has one connection at a time. */
void box_put_descriptor(int keep);

/** Close the copy in the box. The kernel does that if a message is read without its descriptor. */
void box_empty(void);

/* ---- waits.c ---- */

/** Check whether this connection would get a slot now, without acquiring one.
 * @return SLOTSHARE_OK, SLOTSHARE_FULL, or an error. */
int slot_check_available(const struct settings *settings,
                         const struct slotshare_connection *connection, unsigned recipients);

/* ---- replies.c ---- */

/** Report the receiver's reply in Exim's text about a failed delivery, if it has one that begins
 * with one of the digits. Exim can have several events about one reply. So after a reply that too
 * many connections are open or come too fast, no other is reported for this host until
 * slot_acquire().
 */
void slot_report_smtp_reply(const struct settings *settings,
                            const struct slotshare_connection *connection, const char *text,
                            const char *digits);

/** Let the next reply be reported, whatever its host. */
void slot_forget_reported_reply(void);

/* ---- refusals.c, which builds on the table of tools/adapters/lib/refused_hosts.h ---- */

/** Return the last two of the words "LOCAL PORT REMOTE PORT". The first can be empty. */
const char *find_remote_endpoint(const char *ends);

/** Is this the process of a transport? Others make call-outs. */
bool is_transport_process(void);

/** Start to record the hosts that children of this process were refused. */
void refused_hosts_init(void);

/** Call this before each delivery is forked, with the first of its hosts.
 * @param domain  empty: the configuration passes none of these */
void refused_hosts_prepare_child(const char *host, const char *ip, const char *domain);

/** Record that this process was refused a slot for this host. The mail then waits for this host
 * until the delivery ends.
 * @param recipient  "LOCAL_PART@DOMAIN"; without the local part if there are several; NULL: the
 *                   mail waits for another host */
void refused_hosts_add(const char *host, const char *recipient);

/** Note that Exim builds the retry key of an address: before it tries or skips that address, and
 * after a failure. If it skips a host that was refused to another child, this one waits, too.
 * @param ip, domain  can be empty
 * @return whether the retry record needs the key that other mail does not look up. It does if the
 *         host was refused in this delivery, or the address was passed over */
bool refused_hosts_on_retry_check(const char *host, const char *ip, const char *domain);

/** Note that Exim wants to connect to an address.
 * @param ends  as for slot_acquire() */
void refused_hosts_on_connect(const char *host, const char *ends);

/** Record that this process passes over that address. Its retry record is that of a refusal, but
 * the mail does not wait for it. */
void refused_hosts_pass_over(void);

/** Note any other event of the transport. */
void refused_hosts_on_event(const char *event, const char *domain);

/** Return the host that Exim considers now, if another child was refused it; otherwise "". */
const char *doubtful_host(void);

/** Must this mail wait for an address that Exim would have used before this one? Even a slot for
 * another address of the same host is of no use: if that failed, Exim would take the host for down.
 * @param is_equal  the host has the MX priority of awaited_host() */
bool must_wait_for_earlier_refusal(const char *host, const char *recipient, bool is_equal);

/** Return the host that the mail of this process waits for; "": none. */
const char *awaited_host(void);

/** Return a regular expression for all refused hosts, in the form of retry rules: "*@host". Valid
 * until the next call. */
const char *refused_hosts_retry_regex(void);

/** The same for all addresses in the domains whose mail was refused. */
const char *refused_domains_retry_regex(void);
