/* SPDX-License-Identifier: MIT */
#include "tools/slotshare/sender_option.h"

#include <limits.h>
#include <stdlib.h>
#include <sysexits.h>
#include <unistd.h>

#include <slotshare/stat.h>

#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "conf/check/senders.h"
#include "shm/monitor/health/list.h"
#include "shm/monitor/suggested_command.h"
#include "tools/slotshare/subprocess.h"

enum { SENDER = 3 }; /* the part of section_matches_name() */

/* Return the name under which mail servers pass a sender that was typed.
 * @param warns  say if that is probably not what the operator means */
static const char *resolve_sender(const char *typed, bool warns,
                                  char room[SLOTSHARE_SENDER_MAX + 1]) {
    const char *resolved = sender_resolve_user(typed, room);
    const char *mistake = warns ? sender_find_mistake(typed) : NULL;
    if (mistake != NULL) {
        print_line(stderr, "warning: the sender \"%s\" %s", typed, mistake);
    } else if (warns && sender_find_user(typed) >= 0) {
        print_line(stderr, "note: \"%s\" means the SMTP login. For the local user: --sender uid:%s",
                   typed, typed);
    }
    return resolved != NULL ? resolved : typed;
}

int sender_join_options(const struct command *self, const char *binding, const char *sender,
                        char out[SLOTSHARE_BINDING_MAX + 1]) {
    char room[SLOTSHARE_SENDER_MAX + 1];
    const bool warns = strcmp(command_name(self), "run") != 0; /* which is itself the mail server */
    const int result = slotshare_with_sender(
        out, binding, sender != NULL ? resolve_sender(sender, warns, room) : NULL);
    return result == SLOTSHARE_OK ? EX_OK : command_print_library_error(self->program, result, "");
}

int address_join_options(const struct command *self, const char *binding, const char *address,
                         char out[SLOTSHARE_BINDING_MAX + 1]) {
    char name[SOURCE_ADDRESS_SIZE] = SOURCE_ADDRESS_PRIVATE;
    if (strcmp(address, name) != 0 && name_normalize_address(address, name) <= 0) {
        return command_print_usage_error(self, "--address takes an IP address, or 'private'");
    }
    if (name_normalize_binding(binding, out, SLOTSHARE_BINDING_MAX) < 0) {
        return command_print_library_error(self->program, SLOTSHARE_ENAME, "");
    }
    identity_join_binding_address(out, binding != NULL ? binding : "", name);
    return EX_OK;
}

static bool is_unset_or_equal(const char *wanted, const char *name) {
    return wanted == NULL || strcmp(wanted, name) == 0;
}

/* Does the limit count per sender, and fit the names that the operator has given? */
static bool limit_fits_names(const struct conf_limit *limit, const char *identity,
                             const struct slotshare_section *names) {
    const bool is_domain = identity[1] == '*';
    const unsigned receiver = (names->host != NULL ? CONF_PART_HOST : 0U) |
                              (names->domain != NULL ? CONF_PART_DOMAIN : 0U);
    return conf_counts_per_sender(limit) && limit->limit >= 0 &&
           (!is_domain || (limit->parts & CONF_PART_SENDER_DOMAIN) != 0) &&
           (limit->parts & CONF_PART_RECEIVER) == receiver &&
           is_unset_or_equal(names->limit, limit->binding) &&
           is_unset_or_equal(names->rate, name_option[limit->option].unit);
}

/* Does it count a sender's mail whatever its binding and receiver? */
static bool limit_covers_all_senders_mail(const struct conf_limit *limit) {
    return (limit->listed & ~CONF_PART_SENDERS) == 0;
}

/* Of *@DOMAIN, a limit can list only some senders, or except some. Does it name one of them? */
static bool limit_names_sender_within(const struct conf *conf, const struct conf_limit *limit,
                                      uint8_t part, const char *pattern) {
    for (uint32_t i = 0; *pattern == '*' && i < limit->selectors; i++) {
        const struct conf_selector *selector = &conf->selector[limit->selector + i];
        const char *domain = strrchr(selector->name, '@');
        if (selector->part == part && domain != NULL && strcmp(domain, pattern + 1) == 0) {
            return true;
        }
    }
    return false;
}

static bool limit_lists_only(const struct conf *conf, const struct conf_limit *limit,
                             const char *sender) {
    unsigned names = 0;
    bool is_listed = false;
    for (uint32_t i = limit->selector; i < limit->selector + limit->selectors; i++) {
        names += !conf->selector[i].is_alias;
        is_listed |= strcmp(conf->selector[i].name, sender) == 0;
    }
    return names == 1 && is_listed;
}

static bool limit_counts_some_mail_of(const struct conf *conf, const struct conf_limit *limit,
                                      const char *sender) {
    return strncmp(sender, "*.", 2) != 0 &&
           (section_matches_name(conf, limit, SENDER, sender) ||
            limit_names_sender_within(conf, limit, CONF_PART_SENDER, sender));
}

static bool limit_counts_all_mail_of(const struct conf *conf, const struct conf_limit *limit,
                                     const char *sender) {
    return limit_covers_all_senders_mail(limit) &&
           section_matches_name(conf, limit, SENDER, sender) &&
           !limit_names_sender_within(conf, limit, CONF_PART_NOT_SENDER, sender);
}

/* A limit that covers all mail is the best choice, then one with an override, then the cluster's.
 * But `clear` looks for the override. */
static int rank_limit(const struct conf_limit *limit, bool covers_all, bool is_overridden,
                      enum sender_action action) {
    return (action == SENDER_CLEAR ? 8 : 2) * is_overridden + 4 * covers_all +
           !conf_is_per_node(limit->option);
}

static bool counter_has_override(const struct conf_changes *changes, const char *counter) {
    for (uint32_t i = 0; i < changes->overrides; i++) {
        if (strcmp(changes->override[i].counter, counter) == 0) {
            return true;
        }
    }
    return false;
}

/* Name the counter that a [limit] would have for these names. */
static void format_sender_counter_name(const struct conf_limit *limit, const char *identity,
                                       const struct slotshare_section *names, char *out,
                                       size_t size) {
    char name[SLOTSHARE_DOMAIN_MAX + 1] = "";
    char tail[SLOTSHARE_COUNTER_MAX + 1];
    const bool host = names->host != NULL;
    (void)name_normalize_domain(host ? names->host : names->domain, name, SLOTSHARE_DOMAIN_MAX);
    counter_name_of_section(host ? SLOTSHARE_SCOPE_HOST : SLOTSHARE_SCOPE_DOMAIN, identity, name,
                            limit->option, tail);
    (void)snprintf(out, size, "limit:%s,%s", limit->binding, tail);
}

/* @return how many limits count the sender by itself. best: one of them */
static unsigned find_per_sender_limits(slotshare *handle, const struct conf *conf,
                                       const char *identity, const struct slotshare_section *names,
                                       enum sender_action action, const struct conf_limit **best) {
    struct conf_changes changes = {0};
    unsigned count = 0;
    int best_rank = -1;
    (void)changes_read(handle, &changes);
    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        char counter[2 * SLOTSHARE_COUNTER_MAX];
        struct slotshare_detail detail;
        format_sender_counter_name(limit, identity, names, counter, sizeof counter);
        if (!limit_fits_names(limit, identity, names) ||
            (action != SENDER_CLEAR && !limit_counts_some_mail_of(conf, limit, identity + 1)) ||
            slotshare_explain_detail(handle, counter, NULL, &detail, sizeof detail) !=
                SLOTSHARE_OK) {
            continue;
        }
        const int rank = rank_limit(limit, limit_counts_all_mail_of(conf, limit, identity + 1),
                                    counter_has_override(&changes, counter), action);
        count++;
        if (rank > best_rank) {
            best_rank = rank;
            *best = limit;
        }
    }
    conf_changes_free(&changes);
    return count;
}

/* Find a limit with one count that has all mail of the sender.
 * @param alone  it must have no other sender's */
static const struct conf_limit *find_section_covering_sender(const struct conf *conf,
                                                             const char *sender,
                                                             const struct slotshare_section *names,
                                                             bool alone) {
    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        const bool lists_sender = (limit->listed & CONF_PART_SENDER) != 0 &&
                                  section_matches_name(conf, limit, SENDER, sender);
        if (lists_sender && limit_covers_all_senders_mail(limit) &&
            !conf_counts_per_sender(limit) && !conf_is_per_node(limit->option) &&
            is_unset_or_equal(names->limit, limit->binding) &&
            is_unset_or_equal(names->rate, name_option[limit->option].unit) &&
            (!alone || limit_lists_only(conf, limit, sender))) {
            return limit;
        }
    }
    return NULL;
}

/* The rate delays nobody, and is no quota that must be stored. */
static void print_limit_to_add(const struct ask *ask, const struct conf *conf, const char *sender) {
    const char *each = *sender == '*' ? "sender_domain" : "sender";
    char path[PATH_MAX];
    char reload[PROBLEM_PART_MAX];
    find_active_config_path(ask, path, sizeof path);
    problem_write_reload_command(path, reload);
    fprintf(stderr,
            "To stop or slow all mail of any one sender, add these lines to the file:\n"
            "    [limit \"each_%s\"]\n"
            "    count_per = %s\n"
            "    message_rate = 10000/1s\n"
            "Load it, and then repeat this command:\n"
            "    %s",
            each, each, conf->clustered ? "slotshare reload --all" : reload);
    if (conf->clustered) {
        write_segment_options(stderr, ask->name, ask->directory);
    }
    fputc('\n', stderr);
}

static void print_how_to_stop_sender(const struct ask *ask, const struct conf *conf,
                                     const char *sender) {
    const struct conf_limit *shared =
        find_section_covering_sender(conf, sender, &(struct slotshare_section){0}, false);
    print_limit_to_add(ask, conf, sender);
    if (shared != NULL) {
        print_line(stderr, "Or stop it now, together with the other senders of [limit \"%s\"]:",
                   shared->binding);
        fputs("    slotshare override set 0", stderr);
        write_shell_quoted_option(stderr, "limit", shared->binding);
        fprintf(stderr, " --rate %s --for 1d", name_option[shared->option].unit);
        write_segment_options(stderr, ask->name, ask->directory);
        fputc('\n', stderr);
    }
}

/* Mail that has lost its login or local user in Postfix passes a stop. */
static void warn_of_lost_logins(const struct ask *ask) {
    char self[PATH_MAX] = "";
    if (ask->directory != NULL || getenv("SLOTSHARE_DIR") != NULL ||
        access("/etc/postfix", F_OK) != 0 ||
        readlink("/proc/self/exe", self, sizeof self - 1) <= 0) {
        return;
    }

    pid_t child;
    FILE *output =
        subprocess_open((const char *const[]){self, "postfix", "__lost_logins", NULL}, &child);
    if (output != NULL) {
        for (char line[256]; fgets(line, sizeof line, output) != NULL;) {
            fputs(line, stderr);
        }
        (void)subprocess_close(output, child);
    }
}

static int choose_limit(const struct ask *ask, slotshare *handle, const struct conf *conf,
                        enum sender_action action, struct slotshare_section *names,
                        struct sender_counter *found) {
    const char *sender = found->identity + 1;
    const bool is_free_choice =
        names->limit == NULL && names->domain == NULL && names->host == NULL;
    const struct conf_limit *best = NULL;
    const struct conf_limit *own = names->domain == NULL && names->host == NULL
                                       ? find_section_covering_sender(conf, sender, names, true)
                                       : NULL;
    const unsigned count =
        find_per_sender_limits(handle, conf, found->identity, names, action, &best);
    if (count + (own != NULL) > 1 && action == SENDER_SLOW) {
        print_line(stderr, "%s: %s: several limits count this sender: choose by --limit and --rate",
                   ask->program, sender);
        return EX_CONFIG;
    }
    if (own != NULL && (best == NULL || !limit_counts_all_mail_of(conf, best, sender))) {
        best = own;
        names->binding = NULL;
    }
    if (best == NULL) {
        print_line(stderr, "%s: %s: no limit counts this sender by itself, so nothing has changed",
                   ask->program, sender);
        if (action != SENDER_CLEAR && is_free_choice) {
            print_how_to_stop_sender(ask, conf, sender);
        }
        return EX_CONFIG;
    }
    if (action == SENDER_STOP && is_free_choice && !limit_counts_all_mail_of(conf, best, sender)) {
        print_line(stderr,
                   "warning: [limit \"%s\"] counts only some mail of %s, and the rest goes on",
                   best->binding, sender);
        print_limit_to_add(ask, conf, sender);
    }
    if (action == SENDER_STOP && strncmp(sender, "from:", strlen("from:")) != 0) {
        warn_of_lost_logins(ask);
    }
    memcpy(found->limit, best->binding, sizeof found->limit);
    names->limit = found->limit;
    names->rate = name_option[best->option].unit;
    return EX_OK;
}

int sender_find_counter(const struct command *self, const struct ask *ask, const char *sender,
                        enum sender_action action, struct slotshare_section *names,
                        struct sender_counter *found) {
    slotshare *handle = NULL;
    char room[SLOTSHARE_SENDER_MAX + 1];
    sender = resolve_sender(sender, action != SENDER_CLEAR, room);
    found->identity[0] = ',';
    if (names->binding != NULL || name_normalize_listed_sender(sender, found->identity + 1) <= 0) {
        return command_print_usage_error(self,
                                         "--sender takes a name or *@DOMAIN, and no --binding");
    }
    names->binding = found->identity;
    int status = open_segment(ask, true, &handle);
    struct conf *conf = status == EX_OK ? load_active_config_file(ask) : NULL;
    if (conf != NULL) {
        status = choose_limit(ask, handle, conf, action, names, found);
    } else if (status == EX_OK && (names->limit == NULL || names->rate == NULL)) {
        print_line(stderr, "%s: %s: no valid file is in force: add --limit and --rate",
                   self->program, found->identity + 1);
        status = EX_CONFIG;
    }
    conf_free(conf);
    slotshare_close(handle);
    return status;
}
