/* SPDX-License-Identifier: MIT */
/*
 * Find the limit that an override of one sender should change.
 *
 * An override has no binding, so its identity (conf/base/sender.h) is ",SENDER". The sender
 * "*@DOMAIN" stands for all senders of a domain.
 *
 * An override needs something that counts this sender by itself, and there are two kinds:
 * - a per-sender limit has count_per = sender or sender_domain, and the override is of one of
 *   its counters;
 * - a dedicated limit lists only this sender, and the override is of the whole section.
 */
#include "tools/slotshare/override/override_sender_limit.h"

#include <limits.h>
#include <sysexits.h>

#include "conf/base/local_user.h"
#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "shm/monitor/health/list.h"
#include "shm/monitor/suggested_command.h"
#include "tools/slotshare/adapters/adapters.h"
#include "tools/slotshare/changes/stops.h"
#include "tools/slotshare/host/config_file.h"
#include "tools/slotshare/names/sender_option.h"

/* ---- the limits that count a sender by itself ---- */

struct search {
    const struct bridge_client *client;
    slotshare *handle;
    struct conf *conf;
    const struct slotshare_section *names; /* those that are set narrow the search */
    enum sender_action action;
    const char *written; /* the sender, for messages */
};

static bool is_unset_or_equal(const char *wanted, const char *name) {
    return wanted == NULL || strcmp(wanted, name) == 0;
}

/* Return whether a limit names one of the senders of the pattern *@DOMAIN. `part` selects the
 * list to search: CONF_PART_SENDER, or CONF_PART_NOT_SENDER for the exceptions. */
static bool limit_names_sender_within(const struct conf *conf, const struct conf_limit *limit,
                                      uint8_t part, const char *pattern) {
    if (*pattern != '*') {
        return false; /* it is a single sender */
    }

    for (uint32_t i = 0; i < limit->selectors; i++) {
        const struct conf_selector *selector = &conf->selector[limit->selector + i];
        const char *domain = strrchr(selector->name, '@');
        if (selector->part == part && domain != NULL && strcmp(domain, pattern + 1) == 0) {
            return true;
        }
    }
    return false;
}

static bool limit_counts_all_mail_of(const struct conf *conf, const struct conf_limit *limit,
                                     const char *sender) {
    return (limit->listed & ~CONF_PART_SENDERS) == 0 &&
           section_matches_name(conf, limit, PART_SENDER, sender) &&
           !limit_names_sender_within(conf, limit, CONF_PART_NOT_SENDER, sender);
}

/* Return whether a limit lists the sender, and has all its mail in one count of the cluster. */
static bool has_single_count_of(const struct conf *conf, const struct conf_limit *limit,
                                const char *sender) {
    return (limit->listed & CONF_PART_SENDER) != 0 && !conf_counts_per_sender(limit) &&
           !conf_is_per_node(limit->option) && limit_counts_all_mail_of(conf, limit, sender);
}

bool sender_limit_counts(const struct conf *conf, const struct conf_limit *limit,
                         const char *sender) {
    return conf_is_by_sender(limit) &&
           (section_matches_name(conf, limit, PART_SENDER, sender) ||
            limit_names_sender_within(conf, limit, CONF_PART_SENDER, sender));
}

bool sender_limit_is_dedicated(const struct conf *conf, const struct conf_limit *limit,
                               const char *sender) {
    const char *sole = sender_sole_of_limit(conf, limit);
    if (sole == NULL) {
        return false;
    }

    const bool is_wider = sender_kind_of(sole) == SENDER_DOMAIN && strcmp(sole, sender) != 0;
    return !is_wider && has_single_count_of(conf, limit, sender);
}

/* A raise names its counter, which has a user's name. */
static void init_counter(struct sender_counter *out, const struct typed_sender *sender,
                         enum sender_action action) {
    *out = (struct sender_counter){.identity = ","};
    (void)stpcpy(out->identity + 1,
                 action == SENDER_SLOW ? sender_forms(sender->here).counted : sender->name);
}

/* Name the counter of out->identity. @return false: the limits in force cannot have it */
static bool find_counter(const struct search *search, const struct conf_limit *limit,
                         struct sender_counter *out, struct slotshare_detail *detail) {
    char domain[SLOTSHARE_DOMAIN_MAX + 1];
    char host[SLOTSHARE_DOMAIN_MAX + 1];
    struct name_parts parts = {
        .limit = limit->binding, .connection.binding = out->identity, .option = limit->option};
    unsigned named = 0;

    if (search->names->domain != NULL) {
        (void)typed_name_read_receiver(search->names->domain, domain);
        parts.connection.domain = domain;
        named |= CONF_PART_DOMAIN;
    }
    if (search->names->host != NULL) {
        (void)typed_name_read_receiver(search->names->host, host);
        parts.connection.host = host;
        named |= CONF_PART_HOST;
    }
    return (limit->parts & CONF_PART_RECEIVER) == named &&
           name_join_counter(&parts, out->counter) &&
           slotshare_explain_detail(search->handle, out->counter, NULL, detail, sizeof *detail) ==
               SLOTSHARE_OK;
}

/* The bits of a rank. A per-sender limit of all the sender's mail is best, then a dedicated one,
 * then one that was chosen before. */
enum { OF_NODE = 1, OF_CLUSTER = 2, OVERRIDDEN = 4, DEDICATED = 8, COVERS_ALL = 16 };

/* Rank a limit as the place for an override of one sender.
 * @param out  has the identity, and gets the counter
 * @return 0: it does not count the sender by itself; otherwise higher for better */
static int rank_limit(const struct search *search, const struct conf_limit *limit,
                      const struct typed_sender *sender, struct sender_counter *out) {
    struct slotshare_detail detail;

    if (!is_unset_or_equal(search->names->limit, limit->binding) ||
        !is_unset_or_equal(search->names->rate, name_option[limit->option].unit)) {
        return 0;
    }

    const bool names_receiver = search->names->domain != NULL || search->names->host != NULL;
    if (!names_receiver && sender_limit_is_dedicated(search->conf, limit, sender->here)) {
        return DEDICATED;
    }

    if (!conf_counts_per_sender(limit) || limit->limit < 0 ||
        (sender->kind == SENDER_DOMAIN && (limit->parts & CONF_PART_SENDER_DOMAIN) == 0)) {
        return 0;
    }
    if (name_is_pattern(sender->here) || !sender_limit_counts(search->conf, limit, sender->here) ||
        !find_counter(search, limit, out, &detail)) {
        return 0;
    }

    int rank = conf_is_per_node(limit->option) ? OF_NODE : OF_CLUSTER;
    if ((detail.flags & SLOTSHARE_DETAIL_OF_COUNTER) != 0) {
        rank += OVERRIDDEN;
    }
    return limit_counts_all_mail_of(search->conf, limit, sender->here) ? rank + COVERS_ALL : rank;
}

struct own_limits {
    unsigned count;
    bool has_counter;              /* one of them is a per-sender limit */
    const struct conf_limit *best; /* NULL: there is none */
    struct sender_counter names;   /* of that one */
};

static struct own_limits rank_limits(const struct search *search, const struct typed_sender *sender,
                                     const struct sender_counter *identity) {
    struct own_limits own = {.count = 0};
    int best_rank = 0;

    for (size_t i = 0; i < search->conf->limits; i++) {
        struct sender_counter names = *identity;
        const int rank = rank_limit(search, &search->conf->limit[i], sender, &names);
        own.count += rank > 0;
        own.has_counter |= rank > 0 && (rank & DEDICATED) == 0;
        if (rank > best_rank) {
            best_rank = rank;
            own.best = &search->conf->limit[i];
            own.names = names;
        }
    }
    return own;
}

/* A limit that lists a local user's number counts by that, so try it if none counts the name. */
static struct own_limits find_own_limits(const struct search *search,
                                         const struct typed_sender *sender) {
    struct sender_counter names;
    init_counter(&names, sender, search->action);

    const struct own_limits own = rank_limits(search, sender, &names);
    if (own.has_counter || !local_user_number(sender->here, names.identity + 1)) {
        return own;
    }
    return rank_limits(search, sender, &names);
}

const struct conf_limit *sender_find_own_limit(slotshare *handle, struct conf *conf,
                                               const struct slotshare_section *names,
                                               const struct typed_sender *sender) {
    const struct search search = {
        .handle = handle, .conf = conf, .names = names, .action = SENDER_STOP};
    return find_own_limits(&search, sender).best;
}

/* ---- the choice of one limit ---- */

/* Suggest a pause, and a [limit] that counts each sender. Its rate delays nobody, and its window is
 * too short for a quota that must be stored. */
static void print_limit_to_add(const struct bridge_client *client,
                               const struct typed_sender *sender, const char *written) {
    const char *count_per = sender->kind == SENDER_DOMAIN ? "sender_domain" : "sender";
    char path[PATH_MAX];
    char reload[PROBLEM_PART_MAX];

    config_file_find_active(client, path, sizeof path);
    problem_write_reload_command(path, reload);

    fputs("To stop all its mail now: ", stderr);
    limit_command_write_pause(stderr, PAUSE_FROM, written, client->name, client->directory);
    fputc('\n', stderr);

    fprintf(stderr,
            "To override the limit of any one sender, add these lines to the file:\n"
            "    [limit \"each_%s\"]\n"
            "    count_per = %s\n"
            "    message_rate = 10000/1s\n"
            "Load it, and then repeat this command:\n"
            "    %s",
            count_per, count_per, client->is_single_host ? reload : "slotshare reload --all");
    if (!client->is_single_host) {
        suggested_command_write_segment(stderr, client->name, client->directory);
    }
    fputc('\n', stderr);
}

/* Suggest to stop a limit that the sender shares with others, if there is one. */
static void print_shared_limit(const struct search *search, const char *sender) {
    for (size_t i = 0; i < search->conf->limits; i++) {
        const struct conf_limit *limit = &search->conf->limit[i];
        if (has_single_count_of(search->conf, limit, sender)) {
            print_line(stderr, "Or stop it together with the other senders of [limit \"%s\"]:",
                       limit->binding);
            const struct override_command stop = {
                .names = {.limit = limit->binding, .rate = name_option[limit->option].unit},
                .number = "0",
                .duration = "1d"};
            stops_print_override_command(stderr, search->client, &stop);
            return;
        }
    }
}

static void print_limits_to_choose(const struct search *search, const struct typed_sender *sender,
                                   struct sender_counter names) {
    for (size_t i = 0; i < search->conf->limits; i++) {
        const struct conf_limit *limit = &search->conf->limit[i];
        if (rank_limit(search, limit, sender, &names) > 0) {
            fputs("   ", stderr);
            suggested_command_write_option(stderr, "limit", limit->binding);
            fprintf(stderr, " --rate %s   # %d in %s\n", name_option[limit->option].unit,
                    (int)conf_limit_during_open_hours(search->conf, limit),
                    text_duration_seconds(limit->seconds).text);
        }
    }
}

/* @return NULL, after a message: there is no limit, or no single one */
static const struct conf_limit *choose_limit(const struct search *search,
                                             const struct typed_sender *sender,
                                             struct sender_counter *found) {
    const struct bridge_client *client = search->client;
    const struct slotshare_section *names = search->names;
    const bool means_all_mail =
        names->limit == NULL && names->domain == NULL && names->host == NULL;
    const struct own_limits own = find_own_limits(search, sender);

    if (own.count == 0) {
        print_line(stderr, "%s: %s: no limit counts this sender by itself, so nothing has changed",
                   client->program, search->written);
        if (means_all_mail) {
            print_limit_to_add(client, sender, search->written);
            print_shared_limit(search, sender->here);
        }
        return NULL;
    }
    if (own.count > 1 && search->action == SENDER_SLOW) {
        print_line(stderr, "%s: %s: several limits count this sender: choose by --limit and --rate",
                   client->program, search->written);
        print_limits_to_choose(search, sender, own.names);
        return NULL;
    }

    if (search->action == SENDER_STOP && means_all_mail &&
        !limit_counts_all_mail_of(search->conf, own.best, sender->here)) {
        print_line(stderr,
                   "warning: [limit \"%s\"] counts only some mail of %s, and the rest goes on",
                   own.best->binding, search->written);
        print_limit_to_add(client, sender, search->written);
    }
    if (search->action == SENDER_STOP && sender->kind != SENDER_ADDRESS) {
        adapters_warn_of_lost_logins(client);
    }
    *found = own.names;
    return own.best;
}

int sender_find_counter(const struct command *self, const struct bridge_client *client,
                        const char *sender, const char *spelling, enum sender_action action,
                        bool is_unseen, struct slotshare_section *names,
                        struct sender_counter *found) {
    struct search search = {.client = client, .names = names, .action = action, .written = sender};
    struct typed_name typed;

    if (names->binding != NULL ||
        !typed_name_read_sender(spelling != NULL ? spelling : sender, &typed)) {
        return command_print_usage_error(self,
                                         "--sender takes a name or *@DOMAIN, and no --binding");
    }
    if (is_unseen) {
        sender_warn_of_mistake(sender, &typed.sender[0]);
    }
    init_counter(found, &typed.sender[0], action);
    names->binding = found->identity;

    int status = open_segment(client, /* read_only = */ true, &search.handle);
    if (status != EX_OK) {
        return status;
    }

    search.conf = config_read_in_force(client);
    const struct conf_limit *limit =
        search.conf != NULL ? choose_limit(&search, &typed.sender[0], found) : NULL;
    if (limit != NULL) {
        memcpy(found->limit, limit->binding, sizeof found->limit);
        names->limit = found->limit;
        names->rate = name_option[limit->option].unit;
        names->binding = conf_counts_per_sender(limit) ? found->identity : NULL;
    } else if (search.conf != NULL) {
        status = EX_CONFIG;
    } else if (names->limit == NULL || names->rate == NULL) {
        print_line(stderr, "%s: %s: no valid file is in force: add --limit and --rate",
                   self->program, sender);
        status = EX_CONFIG;
    }

    conf_free(search.conf);
    slotshare_close(search.handle);
    return status;
}
