/* SPDX-License-Identifier: MIT */
#pragma once
/** The settings, from main.cf and master.cf. */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <time.h>

#include "tools/adapters/postfix/watcher/base/request.h"
#include "tools/lib/safe_call.h"

enum { FAMILIES = 2 }; /* IPv4 and IPv6 */

/** An SMTP client of master.cf. */
struct service {
    int64_t rate_delay_ms; /**< the pause that Postfix itself makes between two deliveries */
    char name[SERVICE_BYTES];
    unsigned processes; /**< the most smtp processes that it can run */
    /** The first service with the same source address; NULL: unknown. */
    const struct service *leader;
    bool uses[FAMILIES]; /**< inet_protocols has this family */
    /** The source address that it connects from, by family; "": none, or unknown. */
    char local[FAMILIES][INET6_ADDRSTRLEN];
    /** The source address that limits count it under; "": the host's default one. */
    char address[INET6_ADDRSTRLEN];
};

struct settings {
    char given[2048]; /**< the value of SLOTSHARE_PRELOAD */
    char text[2048];  /**< its words, which other fields point to */

    /* From those words */
    const char *binding; /**< for all services; NULL: each has its own name as its binding */
    struct segment_location place;
    int64_t wait_ms; /**< how long a delivery may wait for a limit before it is deferred */
    int64_t hold;    /**< not 0: mail does not leave while there is no segment */
    int64_t port;    /**< a further port on this host whose connections need slots; 0: none */

    /* From main.cf and master.cf */
    int64_t address_limit;   /**< smtp_mx_address_limit */
    int64_t session_limit;   /**< smtp_mx_session_limit */
    int64_t smtp_port;       /**< smtp_tcp_port */
    int64_t kept_ms;         /**< how long an idle connection stays in Postfix's cache */
    int64_t backoff_ms;      /**< minimal_backoff_time */
    int64_t recipient_limit; /**< smtp_destination_recipient_limit */
    int64_t process_limit;   /**< default_process_limit */
    int64_t active_limit;    /**< qmgr_message_active_limit */
    int64_t longest_wait_ms; /**< the longest wait that Postfix allows a delivery */
    /** Postfix's maximal_queue_lifetime and bounce_queue_lifetime. */
    int64_t lifetime_s, notice_lifetime_s;
    int64_t longest_rate_delay_ms; /**< the longest rate_delay_ms of all transports */
    bool has_log_file;             /**< maillog_file names a file */
    bool loads_shim;               /**< main.cf loads the shim at the next start of Postfix */
    char defer_transports[1024];
    char relays[1024]; /**< the value of relayhost */
    char filter[256];  /**< the value of content_filter */
    char mail_owner[64], setgid_group[64];
    char directory[1024]; /**< the directory of main.cf */
    struct service *service;
    size_t service_count;
};

/** NULL before the first load. Each load frees the earlier settings. */
extern const struct settings *settings;

/** Return the value in the lines "NAME = VALUE", up to its newline; "": there is none. */
const char *settings_find_postconf_value(const char *lines, const char *name);

/** Set `uses` and `local` from a line of `postconf -Mx` (service_address.c). */
void settings_read_service_addresses(const char *main_cf, const char *line, struct service *out);

/** After that, complete `local`, and set `address` and `leader` of each service. */
void settings_choose_service_addresses(struct settings *all);

/** @return false: postconf has failed, and the settings stay */
bool settings_load(void);

/** Load them again if the files have changed. @return true: they name another segment now */
bool settings_update(void);

/** Return when main.cf or master.cf was last changed. */
time_t settings_last_change(void);

/** May the files have changed since they were loaded? */
bool settings_have_changed(void);

/** Has main.cf just been changed, so that the settings are about to be loaded again? */
bool settings_are_stale(void);

/** Does relayhost name this host or domain? */
bool settings_name_is_relayhost(const char *name);

/** Is this service in defer_transports? */
bool settings_transport_is_deferred(const char *service);

/** Return a service of master.cf, or the defaults. It is valid until the next update. */
const struct service *settings_find_service(const char *name);

bool is_loopback(const char *address);

/** Does a connection of smtp(8) to this address need a slot? Other ports on this host are content
 * filters, and need none. */
bool settings_address_needs_slot(const char *address, uint16_t port);
