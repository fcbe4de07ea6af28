/* SPDX-License-Identifier: MIT */
/*
 * Record the edits of the configuration file in the audit log.
 *
 * The last file that was recorded is kept in the state directory. When a file is loaded, the two
 * are parsed and compared. Each limit whose number has changed gets an entry of its own, and all
 * other differences share one entry with an empty subject. If a signal has caused the reload, the
 * user who sent it counts as the author. write.h declares the functions, and describes an entry.
 */
#include <pwd.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "bridge/daemon/audit/write.h"
#include "bridge/daemon/audit/write_internal.h"
#include "bridge/daemon/base/last_good.h"
#include "bridge/daemon/base/members.h"
#include "conf/base/array.h"
#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/quota/successors.h"
#include "conf/time/hours.h"
#include "shm/util/json_fields.h"

enum { LIMIT_ENTRIES_MAX = 20 }; /* limits of one file that get entries of their own */

/* The `line` of an added or removed limit that has its entry. */
#define RECORDED UINT32_MAX

/* The login user of a process that has none. */
#define NO_LOGIN ((uid_t)-1)

/* The entries that one edit of the configuration file gets. */
struct file_edit {
    json_t *common_fields;
    unsigned limits_left; /* how many more limits get an entry of their own */
};

/* Record a limit if its number has changed. `before` is NULL if it is new, and `after` if it is
 * removed.
 * @return true: recorded */
static bool audit_limit_if_changed(struct daemon *daemon, struct file_edit *edit,
                                   const struct conf_limit *before,
                                   const struct conf_limit *after) {
    const struct conf_limit *limit = after != NULL ? after : before;
    char of[CONF_SECTION_TEXT];
    char counter[SLOTSHARE_COUNTER_MAX + 1];

    if (limit == NULL || edit->limits_left == 0) {
        return false;
    }

    /* A limit with another window is described with the rest of the file's differences. */
    const bool is_in_both = before != NULL && after != NULL;
    if (is_in_both && (before->limit == after->limit || before->seconds != after->seconds)) {
        return false;
    }

    json_t *fields = json_copy(edit->common_fields);
    edit->limits_left--;
    name_of_section_counter(limit->scope, limit->binding, limit->name, limit->option, counter);
    set_field(fields, "counter", text_json_if_nonempty(counter));
    set_field(fields, "from", before != NULL ? json_integer(before->limit) : NULL);
    set_field(fields, "to", after != NULL ? json_integer(after->limit) : NULL);
    if (conf_is_per_node(limit->option)) { /* it takes effect without a commit */
        (void)json_object_del(fields, "epoch");
    }
    daemon_audit_append_unstamped_entry(daemon, "file", conf_format_section_and_option(limit, of),
                                        fields);
    return true;
}

static void drop_recorded_limits(struct conf *conf) {
    size_t kept = 0;

    for (size_t i = 0; i < conf->limits; i++) {
        if (conf->limit[i].line != RECORDED) {
            conf->limit[kept++] = conf->limit[i];
        }
    }
    conf->limits = kept;
}

/* Give each limit that was changed, added or removed an entry of its own, but no renamed quota.
 * Edit both configurations so that they no longer differ in those limits, because the caller
 * describes the remaining differences in one entry. */
static void audit_changed_limits(struct daemon *daemon, struct file_edit *edit, struct conf *old,
                                 struct conf *new) {
    struct quota_pairs pairs;
    const bool is_paired = quota_pairs_find(old, new, &pairs);

    for (size_t i = 0; is_paired && i < new->limits; i++) {
        struct conf_limit *after = &new->limit[i];
        const struct conf_limit *before = quota_pairs_before(&pairs, after);
        if (pairs.predecessor[i] != NULL || !audit_limit_if_changed(daemon, edit, before, after)) {
            continue;
        }
        if (before != NULL) {
            after->limit = before->limit;
        } else {
            after->line = RECORDED;
        }
    }

    for (size_t i = 0; is_paired && i < old->limits; i++) {
        struct conf_limit *before = &old->limit[i];
        if (quota_pairs_after(&pairs, before) == NULL &&
            audit_limit_if_changed(daemon, edit, before, NULL)) {
            before->line = RECORDED;
        }
    }

    quota_pairs_free(&pairs);
    drop_recorded_limits(old);
    drop_recorded_limits(new);
}

/* Give each limit the number that the file has for it, whatever its hours and warm_up allow now. */
static void reset_limits_to_values_in_file(struct conf *conf) {
    for (size_t i = 0; i < conf->limits; i++) {
        struct conf_limit *limit = &conf->limit[i];
        if (conf_has_warm_up(&limit->warm_up)) {
            limit->limit = (int32_t)limit->warm_up.last;
        } else if (limit->hours != 0) {
            limit->limit = hours_limit_while_open(conf, limit);
        }
    }
}

/* Apply `member add` and `member remove`. They have entries of their own, and a file that gains or
 * lacks the line of such a node changes nothing. */
static void apply_member_changes(const struct daemon *daemon, struct conf *conf) {
    conf->changes.nodes = daemon->changes.now.nodes;
    memcpy(conf->changes.node, daemon->changes.now.node, sizeof conf->changes.node);
    changes_apply_members(conf);
    qsort(conf->member, conf->members, sizeof *conf->member, array_compare_names);
}

/* Record how two configurations differ. This modifies both.
 * @param fields  what all entries of this edit have in common */
static void audit_config_difference(struct daemon *daemon, json_t *fields, struct conf *old,
                                    struct conf *new) {
    struct file_edit edit = {.common_fields = fields, .limits_left = LIMIT_ENTRIES_MAX};
    char other_differences[1000];

    reset_limits_to_values_in_file(old);
    reset_limits_to_values_in_file(new);
    apply_member_changes(daemon, old);
    apply_member_changes(daemon, new);

    audit_changed_limits(daemon, &edit, old, new);
    if (conf_describe_differences(old, new, other_differences, sizeof other_differences) > 0) {
        set_field(fields, "what", text_to_json_string(other_differences));
        daemon_audit_append_unstamped_entry(daemon, "file", "", json_incref(fields));
    }
}

/* Compare a file with the one that was recorded last, and store it for the next time. */
static void audit_and_store_config_file(struct daemon *daemon, const struct config_version *file,
                                        json_t *fields) {
    const struct config_version *committed = &daemon->configs.committed;
    struct state_saved saved;
    struct config_version old = {0};
    struct config_version new = {0};
    const bool has_saved = state_load(daemon->state, STATE_AUDITED_FILE, &saved, NULL, 0) > 0;

    /* Before the first recorded file, compare with the committed one. */
    const char *old_text = has_saved ? saved.text : committed->text;
    const size_t old_size = has_saved ? saved.size : committed->file_size;
    const bool is_same = old_text != NULL && old_size == file->file_size &&
                         memcmp(old_text, file->text, old_size) == 0;

    const bool has_changed = old_text != NULL && !is_same;
    if (has_changed && config_version_parse(&old, daemon->config_path, old_text, old_size) == 0 &&
        config_version_parse(&new, daemon->config_path, file->text, file->file_size) == 0) {
        audit_config_difference(daemon, fields, old.conf, new.conf);
    }
    if (!has_saved || !is_same) {
        (void)daemon_audit_store_file(daemon, STATE_AUDITED_FILE, file->text, file->file_size);
    }

    config_version_free(&old);
    config_version_free(&new);
    free(saved.whole);
}

void daemon_audit_config_file_changes(struct daemon *daemon, const struct conf_note *note,
                                      const char *how) {
    const struct configs *configs = &daemon->configs;
    struct config_version file = {0};

    if (daemon->auditor == NULL) {
        return;
    }

    json_t *fields = json_pack("{s:o*}", "how", text_json_if_nonempty(how));
    daemon_audit_set_author(fields, note);

    if (configs->queued.conf != NULL) { /* it follows the commit of the pending one */
        set_field(fields, "epoch", json_integer((json_int_t)configs->epoch + 2));
        audit_and_store_config_file(daemon, &configs->queued, fields);
    } else if (daemon->conf->clustered) {
        const bool needs_commit = configs->pending.conf != NULL;
        set_field(fields, "epoch",
                  needs_commit ? json_integer((json_int_t)configs->epoch + 1) : NULL);
        audit_and_store_config_file(daemon, daemon_latest_config(daemon), fields);
    } else if (daemon_file_is_in_force(daemon) &&
               config_version_read(&file, daemon->config_path, NULL) == 0) {
        audit_and_store_config_file(daemon, &file, fields);
    }

    config_version_free(&file);
    json_decref(fields);
}

static bool has_uncommitted_edit(const struct daemon *daemon) {
    const struct audit_log *log = &daemon->auditor->audit_log;

    for (size_t i = 0; i < log->count; i++) {
        const json_t *entry = log->entry[i];
        if (field_equals(entry, "kind", "file") &&
            field_equals(entry, "node", daemon->conf->node)) {
            return (uint64_t)field_number(entry, "epoch") > daemon->configs.epoch;
        }
    }
    return false;
}

/* The sender has recorded what its file changes. But if that file displaces a proposal of this
 * node, only a later entry keeps the proposal from counting as committed with the same epoch. */
void daemon_audit_note_pushed_config(struct daemon *daemon) {
    const struct config_version *file = daemon_last_loaded_config(daemon);

    if (daemon->auditor == NULL) {
        return;
    }
    if (has_uncommitted_edit(daemon)) {
        daemon_audit_config_file_changes(daemon, /* note = */ NULL, "sent by another member");
    } else {
        (void)daemon_audit_store_file(daemon, STATE_AUDITED_FILE, file->text, file->file_size);
    }
}

/* Return the user that a process has logged in as, whatever su and sudo have changed since.
 * @return NO_LOGIN: it has no login, or has ended */
static uid_t login_user_of(uint32_t pid) {
    char text[40];

    if (!read_proc_pid_file((pid_t)pid, "loginuid", text, sizeof text)) {
        return NO_LOGIN;
    }
    return (uid_t)strtoul(text, NULL, 10);
}

struct conf_note daemon_audit_user_who_sent_signal(const struct signalfd_siginfo *signal) {
    const uid_t login = login_user_of(signal->ssi_pid);
    const uid_t user = login != NO_LOGIN ? login : signal->ssi_uid;
    struct conf_note note = {.user = ""};
    struct passwd entry;
    struct passwd *found = NULL;
    char buffer[1024];

    /* The kernel vouches for the sender only with kill(). */
    if (signal->ssi_code != SI_USER) {
        return note;
    }

    /* A service manager sends the signal without a login, as the bridge's own user. */
    if (login != user && user == geteuid() && user != 0) {
        return note;
    }

    /* Read only the local users, because a directory server could stop the main loop. */
    FILE *users = fopen("/etc/passwd", "re");
    if (users != NULL) {
        while (fgetpwent_r(users, &entry, buffer, sizeof buffer, &found) == 0) {
            if (found->pw_uid == user) {
                break;
            }
        }
    }

    conf_set_user_and_reason(&note, found != NULL ? found->pw_name : log_format_uint(user).text,
                             "");
    if (users != NULL) {
        (void)fclose(users);
    }
    return note;
}
