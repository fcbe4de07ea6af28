/* SPDX-License-Identifier: MIT */
/*
 * Read the watcher's own settings (`slotshare postfix --set`), and the parameters of main.cf and
 * master.cf that it must know. They come from postconf and not from smtp(8), so that Postfix's user
 * cannot choose which files the watcher opens.
 *
 * The own settings are the value of the variable SLOTSHARE_PRELOAD, which main.cf puts into the
 * environment of Postfix's daemons, such as "wait=30,missing=hold". In this file, `main_cf` is
 * the output of postconf, with a line "NAME = VALUE" for each parameter. */
#include <limits.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <time.h>

#include "base/macros.h"
#include "conf/base/next_hop.h"
#include "shm/monitor/mail/receiver_health.h"
#include "shm/system/smtp_ports.h"
#include "tools/adapters/lib/key_value.h"
#include "tools/adapters/postfix/watcher/base/child.h"
#include "tools/adapters/postfix/watcher/base/settings.h"

static struct settings *loaded; /* `settings`, but writable */
const struct settings *settings;
static time_t loaded_at;
static struct stat loaded_file; /* main.cf */

enum {
    SETTLED_S = 2,          /* postconf would block until a file is so old */
    STALE_S = SETTLED_S + 2 /* a changed file is expected to be loaded by this age */
};

/* Postfix's defaults. */
enum { DAEMON_TIMEOUT_S = 18000, CACHE_TIME_S = 2, BACKOFF_TIME_S = 300 };

/* The words of SLOTSHARE_PRELOAD. */
#define AT(field) offsetof(struct settings, field)
static const struct key_value_row own_settings[] = {
    {.word = "binding=",
     .kind = KEY_VALUE_TEXT,
     .offset = AT(binding),
     .low = 0,
     .high = SLOTSHARE_BINDING_MAX},
    {.word = "config=",
     .kind = KEY_VALUE_TEXT,
     .offset = AT(place.config),
     .low = 1,
     .high = PATH_MAX},
    {.word = "directory=",
     .kind = KEY_VALUE_TEXT,
     .offset = AT(place.directory),
     .low = 1,
     .high = PATH_MAX},
    {.word = "name=",
     .kind = KEY_VALUE_TEXT,
     .offset = AT(place.name),
     .low = 1,
     .high = SLOTSHARE_NAME_MAX},
    {.word = "missing=hold", .kind = KEY_VALUE_FLAG, .offset = AT(hold), .unit = 1},
    {.word = "missing=deliver", .kind = KEY_VALUE_FLAG, .offset = AT(hold), .unit = 0},
    {.word = "port=",
     .kind = KEY_VALUE_NUMBER,
     .offset = AT(port),
     .low = 1,
     .high = UINT16_MAX,
     .unit = 1},
    {.word = "wait=",
     .kind = KEY_VALUE_NUMBER,
     .offset = AT(wait_ms),
     .low = 0,
     .high = 1000000,
     .unit = 1000},
    {0}};
#undef AT

/* ---- main.cf ---- */

const char *settings_find_postconf_value(const char *lines, const char *name) {
    enum { SEPARATOR_BYTES = sizeof " = " - 1 };
    const size_t length = strlen(name);

    const char *from = lines;
    for (;;) {
        const char *match = strstr(from, name);
        if (match == NULL) {
            return "";
        }

        const bool begins_line = match == lines || match[-1] == '\n';
        if (begins_line && strncmp(match + length, " = ", SEPARATOR_BYTES) == 0) {
            return match + length + SEPARATOR_BYTES;
        }
        from = match + 1;
    }
}

/* Return the number at the beginning of the text, or `fallback` unless it is from 1 to INT_MAX. */
static int64_t parse_positive_number(const char *text, int64_t fallback) {
    const long number = strtol(text, NULL, 10);
    const bool is_valid = *text >= '1' && *text <= '9' && number <= INT_MAX;

    return is_valid ? number : fallback;
}

/* Parse a time such as "300s" or "5d".
 * @param fallback      replaces a number that is missing or 0, and takes the same unit
 * @param default_unit  applies if the text names no unit */
static int64_t parse_postfix_time_ms(const char *text, int64_t fallback, char default_unit) {
    static const char units[] = "mhdw";
    static const int64_t seconds[] = {60, 3600, 86400, 604800};
    _Static_assert(sizeof seconds / sizeof *seconds == sizeof units - 1,
                   "one length for each unit");

    const char letter = text[strspn(text, "0123456789")];
    const bool has_unit = letter != '\0' && letter != '\n';
    const char *unit = strchr(units, has_unit ? letter : default_unit);

    const int64_t number = parse_positive_number(text, fallback);
    const int64_t unit_s = unit != NULL ? seconds[unit - units] : 1;
    return 1000 * number * unit_s;
}

static int64_t parse_queue_lifetime_s(const char *text) {
    enum { DEFAULT_DAYS = 5 };

    if (*text == '0') {
        return 0;
    }
    return parse_postfix_time_ms(text, DEFAULT_DAYS, /* default_unit = */ 'd') / 1000;
}

static void copy_line(char *out, size_t size, const char *text) {
    (void)snprintf(out, size, "%.*s", (int)strcspn(text, "\n"), text);
}

/* Copy the value of SLOTSHARE_PRELOAD out of a list of environment variables. */
static void copy_preload_variable(const char *main_cf, struct settings *out) {
    static const char name[] = "SLOTSHARE_PRELOAD=";
    const char *word = strstr(main_cf, name);
    if (word == NULL) {
        return;
    }

    /* In a list of Postfix, a word with a comma or a space is in braces. */
    const char *before = word;
    while (before > main_cf && before[-1] == ' ') {
        before--;
    }
    const char *value = word + strlen(name);
    const bool is_in_braces = before > main_cf && before[-1] == '{';

    size_t length = strcspn(value, is_in_braces ? "}\n" : " ,\n");
    while (length > 0 && value[length - 1] == ' ') {
        length--;
    }
    (void)snprintf(out->given, sizeof out->given, "%.*s", (int)length, value);
}

static void read_own_settings(const char *main_cf, struct settings *out) {
    /* While Postfix runs with the shim, a main.cf without it does not change the settings. */
    const char *earlier = loaded != NULL ? loaded->given : getenv("SLOTSHARE_PRELOAD");

    /* postconf shows slotshare_environment only while another parameter refers to it. */
    out->loads_shim =
        strstr(main_cf, "libslotshare-") != NULL || strstr(main_cf, "SLOTSHARE_PRELOAD=") != NULL;
    if (out->loads_shim) {
        copy_preload_variable(main_cf, out);
    } else if (earlier != NULL) {
        (void)snprintf(out->given, sizeof out->given, "%s", earlier);
    }

    /* An invalid value keeps its default, and `slotshare postfix check` reports it. */
    memcpy(out->text, out->given, sizeof out->text);
    (void)key_value_parse(own_settings, out, out->text, ",");
}

static int64_t read_time_ms(const char *main_cf, const char *name, int64_t fallback_s) {
    return parse_postfix_time_ms(settings_find_postconf_value(main_cf, name), fallback_s, 's');
}

static int64_t read_number(const char *main_cf, const char *name, int64_t fallback) {
    return parse_positive_number(settings_find_postconf_value(main_cf, name), fallback);
}

/* Postfix kills a process whose delivery takes daemon_timeout, and its queue manager with it. So a
 * delivery waits for half of that at most. */
static void limit_waiting_time(const char *main_cf, struct settings *out) {
    const int64_t half_timeout_ms = read_time_ms(main_cf, "daemon_timeout", DAEMON_TIMEOUT_S) / 2;
    const int64_t longest_ms = MIN(half_timeout_ms, INT64_C(1000) * WAIT_MAX_S);

    out->longest_wait_ms = longest_ms;
    out->wait_ms = MIN(out->wait_ms, longest_ms);
}

static void read_main_cf(const char *main_cf, struct settings *out) {
    read_own_settings(main_cf, out);
    limit_waiting_time(main_cf, out);

    out->lifetime_s =
        parse_queue_lifetime_s(settings_find_postconf_value(main_cf, "maximal_queue_lifetime"));
    out->notice_lifetime_s =
        parse_queue_lifetime_s(settings_find_postconf_value(main_cf, "bounce_queue_lifetime"));
    out->smtp_port = read_number(main_cf, "smtp_tcp_port", PORT_SMTP);

    /* Both smtp(8) and scache(8) limit how long a connection stays in the cache. */
    out->kept_ms = read_time_ms(main_cf, "smtp_connection_cache_time_limit", CACHE_TIME_S);
    const int64_t cached_ms = read_time_ms(main_cf, "connection_cache_ttl_limit", CACHE_TIME_S);
    out->kept_ms = MIN(out->kept_ms, cached_ms);

    out->backoff_ms = read_time_ms(main_cf, "minimal_backoff_time", BACKOFF_TIME_S);
    out->recipient_limit = read_number(main_cf, "smtp_destination_recipient_limit", RECIPIENTS_MAX);
    out->address_limit = read_number(main_cf, "smtp_mx_address_limit", INT_MAX);
    out->session_limit = read_number(main_cf, "smtp_mx_session_limit", INT_MAX);
    out->process_limit = read_number(main_cf, "default_process_limit", INT_MAX);
    out->active_limit = read_number(main_cf, "qmgr_message_active_limit", INT_MAX);

    out->has_log_file = *settings_find_postconf_value(main_cf, "maillog_file") == '/';
    copy_line(out->relays, sizeof out->relays, settings_find_postconf_value(main_cf, "relayhost"));
    copy_line(out->filter, sizeof out->filter,
              settings_find_postconf_value(main_cf, "content_filter"));
    copy_line(out->defer_transports, sizeof out->defer_transports,
              settings_find_postconf_value(main_cf, "defer_transports"));
    copy_line(out->mail_owner, sizeof out->mail_owner,
              settings_find_postconf_value(main_cf, "mail_owner"));
    copy_line(out->setgid_group, sizeof out->setgid_group,
              settings_find_postconf_value(main_cf, "setgid_group"));
    copy_line(out->directory, sizeof out->directory,
              settings_find_postconf_value(main_cf, "config_directory"));
}

/* ---- master.cf ---- */

/* Parse a line such as "smtp unix - - n - - smtp -o NAME=VALUE", which is changed.
 * @return false: the line is not that of an SMTP client */
static bool parse_master_cf_service(const char *main_cf, char *line, int64_t process_limit,
                                    struct service *out) {
    enum { NAME, PROCESS_LIMIT = 6, COMMAND }; /* the columns of master.cf */
    const char *field[COMMAND + 1] = {NULL};
    char *rest = NULL;
    size_t count = 0;

    *out = (struct service){.leader = NULL};
    settings_read_service_addresses(main_cf, line, out);

    for (const char *word = strtok_r(line, " ", &rest); word != NULL && count <= COMMAND;
         word = strtok_r(NULL, " ", &rest)) {
        field[count] = word;
        count++;
    }
    if (count <= COMMAND || strcmp(field[COMMAND], "smtp") != 0) {
        return false;
    }

    (void)snprintf(out->name, sizeof out->name, "%s", field[NAME]);

    /* "-" stands for default_process_limit, and 0 for no limit. */
    const int64_t fallback = field[PROCESS_LIMIT][0] == '-' ? process_limit : INT_MAX;
    out->processes = (unsigned)parse_positive_number(field[PROCESS_LIMIT], fallback);
    return true;
}

static size_t count_lines(const char *text) {
    size_t count = 1;
    for (const char *c = text; *c != '\0'; c++) {
        if (*c == '\n') {
            count++;
        }
    }
    return count;
}

/* Collect the SMTP clients from the lines of master.cf, which are changed.
 * @return false: no memory */
static bool read_master_cf(const char *main_cf, char *master_cf, struct settings *out) {
    out->service = calloc(count_lines(master_cf), sizeof *out->service);

    while (out->service != NULL) {
        char *line = strsep(&master_cf, "\n");
        if (line == NULL) {
            break;
        }
        if (parse_master_cf_service(main_cf, line, out->process_limit,
                                    &out->service[out->service_count])) {
            out->service_count++;
        }
    }

    if (out->service != NULL) {
        settings_choose_service_addresses(out);
    }
    return out->service != NULL;
}

/* ---- rate delays ---- */

/* Return the parameter TRANSPORT_KIND_rate_delay, or else default_KIND_rate_delay.
 * @param kind  "destination" or "transport" */
static int64_t rate_delay_ms(const char *main_cf, const char *transport, const char *kind) {
    enum { SUFFIX_BYTES = 32 }; /* room for "_destination_rate_delay" */
    char name[sizeof loaded->service->name + SUFFIX_BYTES];

    (void)snprintf(name, sizeof name, "%s_%s_rate_delay", transport, kind);
    const char *value = settings_find_postconf_value(main_cf, name);
    if (*value == '\0') {
        (void)snprintf(name, sizeof name, "default_%s_rate_delay", kind);
        value = settings_find_postconf_value(main_cf, name);
    }
    return parse_postfix_time_ms(value, /* fallback = */ 0, /* default_unit = */ 's');
}

static void set_rate_delays(const char *main_cf, struct settings *out) {
    for (size_t i = 0; i < out->service_count; i++) {
        struct service *service = &out->service[i];
        service->rate_delay_ms = rate_delay_ms(main_cf, service->name, "destination") +
                                 rate_delay_ms(main_cf, service->name, "transport");
        if (service->rate_delay_ms > out->longest_rate_delay_ms) {
            out->longest_rate_delay_ms = service->rate_delay_ms;
        }
    }
}

/* Only the report needs these, so a failure is no reason to keep the old settings. */
static void read_rate_delays(struct settings *out) {
    char *main_cf = child_run_and_capture_output((const char *const[]){"postconf", "-nx", NULL});
    if (main_cf != NULL) {
        set_rate_delays(main_cf, out);
    }
    free(main_cf);
}

/* ---- loading ---- */

static bool strings_differ(const char *one, const char *other) {
    return strcmp(one != NULL ? one : "", other != NULL ? other : "") != 0;
}

/* @return all zero: there is no such file */
static struct stat stat_config_file(const char *name) {
    char path[PATH_MAX];
    struct stat status;
    (void)snprintf(path, sizeof path, "%s/%s", settings->directory, name);
    return stat(path, &status) == 0 ? status : (struct stat){0};
}

/* The record of failures at a relay or a content filter does not apply to its successor. */
static void forget_replaced_receivers(const struct settings *next) {
    if (strings_differ(loaded->relays, next->relays)) {
        receiver_health_forget_relay();
    }
    if (strings_differ(loaded->filter, next->filter)) {
        receiver_health_forget_filter();
    }
}

/* The parameters that read_main_cf() and service_address.c look up. Any other one reads as "". */
#define MAIN_CF_PARAMETERS                                                                         \
    "slotshare_environment", "import_environment", "config_directory", "daemon_timeout",           \
        "default_process_limit", "mail_owner", "setgid_group", "maillog_file",                     \
        "minimal_backoff_time", "smtp_connection_cache_time_limit",                                \
        "smtp_destination_recipient_limit", "smtp_tcp_port", "qmgr_message_active_limit",          \
        "maximal_queue_lifetime", "bounce_queue_lifetime", "defer_transports", "relayhost",        \
        "content_filter", "connection_cache_ttl_limit", "smtp_mx_address_limit",                   \
        "smtp_mx_session_limit", "smtp_bind_address", "smtp_bind_address6", "inet_interfaces",     \
        "inet_protocols"

/* Replace the settings by those that postconf shows now.
 * @param has_moved  set to whether they name another segment, unless this is the first load
 * @return false: the settings stay as they were */
static bool load_settings(bool *has_moved) {
    enum { DEFAULT_WAIT_MS = 20000 };
    const time_t began = time(NULL);
    struct settings *next = calloc(1, sizeof *next);

    char *main_cf = child_run_and_capture_output(
        (const char *const[]){"postconf", "-x", MAIN_CF_PARAMETERS, NULL});
    char *master_cf = child_run_and_capture_output((const char *const[]){"postconf", "-Mx", NULL});

    bool is_read = next != NULL && main_cf != NULL && master_cf != NULL;
    if (is_read) {
        next->wait_ms = DEFAULT_WAIT_MS;
        read_main_cf(main_cf, next);
        is_read = read_master_cf(main_cf, master_cf, next);
    }
    free(main_cf);
    free(master_cf);

    loaded_at = began;
    if (!is_read) {
        free(next);
        return false;
    }

    read_rate_delays(next);
    if (loaded != NULL) {
        *has_moved = strings_differ(loaded->place.name, next->place.name) ||
                     strings_differ(loaded->place.directory, next->place.directory);
        forget_replaced_receivers(next);
        free(loaded->service);
        free(loaded);
    }

    loaded = next;
    settings = next;
    loaded_file = stat_config_file("main.cf");
    return true;
}

bool settings_load(void) {
    bool has_moved;
    return load_settings(&has_moved);
}

bool settings_are_stale(void) {
    const struct stat file = stat_config_file("main.cf");
    const time_t age_s = time(NULL) - file.st_ctime;
    const bool has_changed =
        file.st_ino != loaded_file.st_ino || file.st_size != loaded_file.st_size;

    return has_changed && age_s >= 0 && age_s <= STALE_S;
}

time_t settings_last_change(void) {
    const time_t main_cf = stat_config_file("main.cf").st_ctime;
    const time_t master_cf = stat_config_file("master.cf").st_ctime;
    return MAX(main_cf, master_cf);
}

bool settings_have_changed(void) {
    return settings_last_change() >= loaded_at;
}

bool settings_update(void) {
    const time_t changed = settings_last_change();
    bool has_moved = false;

    if (changed >= loaded_at && changed + SETTLED_S <= time(NULL)) {
        (void)load_settings(&has_moved);
    }
    return has_moved;
}

const struct service *settings_find_service(const char *name) {
    static struct service unknown;
    for (size_t i = 0; i < settings->service_count; i++) {
        if (strcmp(settings->service[i].name, name) == 0) {
            return &settings->service[i];
        }
    }

    unknown.processes = (unsigned)settings->process_limit;
    return &unknown;
}

bool settings_name_is_relayhost(const char *name) {
    name = next_hop_without_tag(name);
    for (const char *list = settings->relays; *list != '\0'; list = next_hop_skip(list)) {
        const struct next_hop hop = next_hop_split(list);
        if (hop.length > 0 && hop.length == strlen(name) &&
            strncasecmp(hop.name, name, hop.length) == 0) {
            return true;
        }
    }
    return false;
}

bool settings_transport_is_deferred(const char *service) {
    static const char separators[] = ", \t";

    const char *word = settings->defer_transports;
    while (*word != '\0') {
        const size_t length = strcspn(word, separators);
        if (length == strlen(service) && memcmp(word, service, length) == 0) {
            return true;
        }
        word += length;
        word += strspn(word, separators);
    }
    return false;
}

bool is_loopback(const char *address) {
    return strncmp(address, "127.", strlen("127.")) == 0 || strcmp(address, "::1") == 0;
}

bool settings_address_needs_slot(const char *address, uint16_t port) {
    if (!is_loopback(address)) {
        return true;
    }
    if (port_is_for_mail(port) && port != PORT_RELAY) {
        return true;
    }
    return port == settings->port || port == settings->smtp_port;
}
