/* SPDX-License-Identifier: MIT */
/*
 * slotshare notify: the service that makes the rounds of round.h, and the test of its mail.
 *
 * What it has told and paused must outlast a boot, so it is stored as NAME.notified:
 *
 *     {"format": 1, "told": {...}, "floods": {...}, "due_at": 1800000000}
 *
 * news.c and auto_pause.c own the two objects. `due_at` limits the mails of a problem that comes
 * and goes, as in the generic cell rate algorithm.
 */
#include <errno.h>
#include <grp.h>
#include <libgen.h>
#include <poll.h>
#include <pwd.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <time.h>
#include <unistd.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "include/private/pauses.h"
#include "shm/monitor/pauses.h"
#include "shm/util/json_fields.h"
#include "shm/util/report_file.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/config_file.h"
#include "tools/slotshare/notify/round.h"

enum {
    STATE_FORMAT = 1,
    MAILS_IN_A_ROW = 10,
    MAIL_GAP_S = 10 * MINUTE_S, /* between further ones */
};

struct settings {
    struct bridge_client client;
    const char *state;
    int64_t every_ms;
    bool test;
};

static const struct option_row option_rows[] = {
    OPTION_ROWS_SEGMENT,
    {'t', OPTION_FLAG, "test", NULL, AT(test), 0, 0, "send a test mail"},
    {'e', OPTION_SECONDS, "every", "SECONDS", AT(every_ms), 1, HOUR_MS,
     "run as the service, and look so often; its unit has 15"},
    {0, OPTION_TEXT, "state", "DIR", AT(state), 0, 0,
     "where it stores what it has told (default: /var/lib/slotshare)"},
    OPTION_ROW_HELP,
};

struct notifier {
    struct settings *settings;
    struct segment_reader reader;
    struct snapshot snapshot;
    struct problem_list problems, earlier;
    int report;                     /* the locked file of notifier_report.h; -1: none yet */
    char error[LETTER_ERROR_BYTES]; /* why the last mail has failed; "": it has not */
    char state_path[PATH_MAX];
    json_t *state, *stored; /* the second is a copy of what the file has */
};

/* ---- who this process is ---- */

/* The bridge's user can write to the segment, which names the file to read and the address to mail.
 * So root must not act on it. This also makes a test go the same way as a notice. */
static bool become_owner_of_segments(const struct bridge_client *client) {
    char directory[sizeof client->path];
    struct stat status;

    memcpy(directory, client->path, sizeof directory);
    if (geteuid() != 0 || stat(dirname(directory), &status) != 0 || status.st_uid == 0) {
        return true;
    }

    const struct passwd *user = getpwuid(status.st_uid);
    return user != NULL && setenv("HOME", user->pw_dir, /* overwrite = */ 1) == 0 &&
           unsetenv("USER") == 0 && unsetenv("LOGNAME") == 0 && chdir("/") == 0 &&
           initgroups(user->pw_name, user->pw_gid) == 0 && setgid(user->pw_gid) == 0 &&
           setuid(user->pw_uid) == 0;
}

static bool host_has_problem(const struct problem_list *problems, const char *node) {
    for (const struct problem *row = problems->row; row < problems->row + problems->count; row++) {
        const bool stops_mail = row->level > PROBLEM_NOTE || strcmp(row->kind, "drained") == 0;
        if (stops_mail && strcmp(row->node, node) == 0) {
            return true;
        }
    }
    return false;
}

/* The speaker is the first host without a problem of its own, because a notice may not leave the
 * others. Failing that, it is the first that can try. A host that hears no bridge speaks for
 * itself.
 */
static bool is_speaker(const struct snapshot *snapshot, const struct problem_list *problems) {
    const char *first_able = NULL;
    size_t i;
    const json_t *node;

    json_array_foreach(json_object_get(snapshot->status_file, "cluster"), i, node) {
        const char *name = field_text(node, "name");
        if (field_equals(node, "state", "down") || field_equals(node, "role", "witness") ||
            problem_list_find(problems, PROBLEM_NOTIFY, name, NULL) != NULL) {
            continue;
        }
        if (!host_has_problem(problems, name)) {
            return strcmp(name, problems->node) == 0;
        }
        if (first_able == NULL) {
            first_able = name;
        }
    }
    return first_able == NULL || strcmp(first_able, problems->node) == 0;
}

/* ---- reading ---- */

/* Return the options in force, so that an error in the file does not silence its own notice. */
static struct conf *read_options(struct notifier *self) {
    struct slotshare_segment_stat stat;

    if (segment_reader_stat(&self->reader, &stat) != SLOTSHARE_OK) {
        const char *file = conf_find_usual_file();
        return file != NULL ? load_file(file) : NULL;
    }

    const bool is_needed = slotshare_private_needs_notifier(self->reader.handle);
    return is_needed ? slotshare_private_read_config(self->reader.handle) : NULL;
}

/* @return false: there is no segment */
static bool read_problems(struct notifier *self) {
    static const struct snapshot_choice choice = {.problem = true, .max_counters = 1000};
    struct bridge_client *client = &self->settings->client;

    self->earlier = self->problems;
    if (snapshot_read(&self->reader, &choice, &self->snapshot) == SLOTSHARE_OK) {
        client->is_single_host = !self->snapshot.segment.stat.clustered;
        problems_detect_without_pauses(&self->snapshot, PROBLEM_WAIT_MS, &self->problems);
        return true;
    }

    /* A bridge that has no segment yet says in its status file why. */
    snapshot_free(&self->snapshot);
    self->snapshot = (struct snapshot){.name = client->name,
                                       .directory = client->directory,
                                       .status_file = status_file_read(client->path)};
    problems_detect_without_pauses(&self->snapshot, PROBLEM_WAIT_MS, &self->problems);
    self->snapshot.checks_host = true;
    if (self->snapshot.status_file == NULL) {
        problem_add_missing_bridge(&self->problems, PROBLEM_CRITICAL, self->reader.error);
    }
    return false;
}

static struct round begin_round(struct notifier *self, const struct conf *conf) {
    const bool has_segment = read_problems(self);
    const struct slotshare_segment_stat *stat = &self->snapshot.segment.stat;

    return (struct round){.client = &self->settings->client,
                          .conf = conf,
                          .snapshot = &self->snapshot,
                          .problems = &self->problems,
                          .earlier = &self->earlier,
                          .is_speaker = is_speaker(&self->snapshot, &self->problems),
                          .sees_all = has_segment &&
                                      (!stat->clustered || self->snapshot.status_file != NULL),
                          .now = time(NULL)};
}

/* ---- what is stored ---- */

static void load_state(struct notifier *self) {
    const char *name = self->settings->client.name;
    (void)snprintf(self->state_path, sizeof self->state_path, "%s/%s.notified",
                   self->settings->state, name != NULL ? name : "slotshare");

    json_t *file = json_load_file(self->state_path, 0, NULL);
    json_t *told = NULL;
    json_t *floods = NULL;
    if (field_number(file, "format") == STATE_FORMAT) {
        told = json_object_get(file, "told");
        floods = json_object_get(file, "floods");
    }

    /* clang-format off */
    self->state = json_pack("{s:i, s:o, s:o, s:I}",
                            "format", STATE_FORMAT,
                            "told", json_is_object(told) ? json_incref(told) : json_object(),
                            "floods", json_is_object(floods) ? json_incref(floods) : json_object(),
                            "due_at", (json_int_t)(uint32_t)field_number(file, "due_at"));
    /* clang-format on */
    self->stored = json_deep_copy(self->state);
    json_decref(file);
}

/* After a failure, the state is still in memory, so only a restart repeats a notice. */
static void store_state(struct notifier *self) {
    const struct stat like = {.st_uid = geteuid(), .st_gid = getegid(), .st_mode = 0600};
    if (json_equal(self->state, self->stored)) {
        return;
    }

    char *text = json_dumps(self->state, JSON_COMPACT);
    if (text == NULL || !replace_file(self->state_path, text, &like)) {
        print_line(stderr, "%s: cannot write %s: %s", self->settings->client.program,
                   self->state_path, strerror(errno));
    }
    free(text);
    json_decref(self->stored);
    self->stored = json_deep_copy(self->state);
}

/* ---- a round ---- */

/* @return false: the news must wait for a later round */
static bool mail_news(struct notifier *self, const struct round *round, const struct news *news) {
    const int64_t due_at = MAX(field_number(self->state, "due_at"), round->now);
    const int64_t ahead_s = MIN(due_at - round->now, (int64_t)MAILS_IN_A_ROW * MAIL_GAP_S);
    const bool is_urgent = news->has_pause || problem_worst_level(&news->begun) == PROBLEM_CRITICAL;

    if (ahead_s >= (int64_t)(MAILS_IN_A_ROW - 1) * MAIL_GAP_S + 1 && !is_urgent) {
        return false;
    }
    if (!letter_send_news(round, news, self->error)) {
        return false;
    }

    (void)json_object_set_new(self->state, "due_at",
                              json_integer(round->now + ahead_s + MAIL_GAP_S));
    print_line(stderr, "%s: mailed %s", round->client->program, round->conf->notify);
    return true;
}

static void tell_postmaster(struct notifier *self, const struct round *round) {
    struct news news;

    news_find(round, json_object_get(self->state, "told"), &news);
    if (news.begun.count + json_array_size(news.ended) == 0 || mail_news(self, round, &news)) {
        (void)json_object_set(self->state, "told", news.told);
        self->error[0] = '\0'; /* also if the news that has failed is none any more */
    }
    json_decref(news.ended);
    json_decref(news.told);
}

/* A witness sends no mail, and needs no mailer. */
static void publish_report(struct notifier *self, const struct conf *conf) {
    const json_t *node = status_file_find_node(self->snapshot.status_file, self->problems.node);
    char error[LETTER_ERROR_BYTES] = "";

    if (conf != NULL && *conf->notify != '\0' && !field_equals(node, "role", "witness") &&
        letter_find_mailer(error)) {
        memcpy(error, self->error, sizeof error);
    }
    (void)report_write(self->report, error, strlen(error));
}

static void make_round(struct notifier *self) {
    struct conf *conf = read_options(self);

    if (conf != NULL) {
        const struct round round = begin_round(self, conf);
        if (auto_pause_run(&round, json_object_get(self->state, "floods"))) {
            json_decref(self->snapshot.pauses);
            self->snapshot.pauses = pauses_read(self->snapshot.handle);
        }
        if (*conf->notify != '\0') {
            tell_postmaster(self, &round);
        }
        store_state(self);
    }
    publish_report(self, conf);
    conf_free(conf);
}

/* ---- the command ---- */

/* The lock lets one process of a host work. Others, as in further containers, wait for their turn.
 * Removing the segments' directory by hand ends the lock, so check that the file still has a name.
 */
static bool hold_lock(struct notifier *self) {
    char path[PATH_MAX];
    struct stat file;
    if (self->report >= 0 && fstat(self->report, &file) == 0 && file.st_nlink > 0) {
        return true;
    }

    (void)close(self->report);
    path_beside_segment(self->settings->client.path, NOTIFIER_REPORT_ENDING, path);
    self->report = report_open(path, REPORT_LOCK_OF_FILE);
    if (self->report >= 0 && self->state == NULL) {
        load_state(self);
    }
    return self->report >= 0;
}

/* A round reads every counter. With very many, rounds become rarer, so that they cost about 0.5% of
 * a core. The bound keeps a pause within two minutes of its alarm. */
_Noreturn static void run_service(struct notifier *self) {
    enum { REST_PER_WORK = 200, STRETCH_MAX = 3 };
    const int64_t every_ms = self->settings->every_ms;

    for (;;) {
        const clock_t began = clock();
        if (hold_lock(self)) {
            make_round(self);
        }

        const int64_t work_ms = (int64_t)(clock() - began) * MS_PER_S / CLOCKS_PER_SEC;
        const int64_t rest_ms = MIN(REST_PER_WORK * work_ms, STRETCH_MAX * every_ms);
        (void)poll(NULL, 0, (int)MAX(every_ms, rest_ms));
    }
}

static int send_test(struct notifier *self) {
    const char *program = self->settings->client.program;
    struct conf *conf = read_options(self);
    if (conf == NULL || *conf->notify == '\0') {
        print_line(stderr,
                   "%s: no address is in force. Write 'notify = ADDRESS' under [defaults] in "
                   "slotshare.ini, and run: sudo slotshare reload --all",
                   program);
        conf_free(conf);
        return EX_CONFIG;
    }

    const struct round round = begin_round(self, conf);
    const bool is_sent = letter_send_test(&round, self->error);
    if (is_sent) {
        print_line(
            stdout,
            "sendmail has taken a test mail for %s. If it does not arrive, the mail log says why.",
            conf->notify);
    } else {
        print_line(stderr, "%s: %s", program, self->error);
    }

    const struct problem *idle =
        problem_list_find(&self->problems, PROBLEM_NOTIFY, self->problems.node, NULL);
    if (idle != NULL && !self->snapshot.notifier.runs) {
        print_line(stderr, "warning: %s; %s: %s", idle->what, idle->advice, idle->command);
    }

    conf_free(conf);
    snapshot_free(&self->snapshot);
    segment_reader_close(&self->reader);
    return command_flush_stdout(program, is_sent ? EX_OK : EX_UNAVAILABLE);
}

static int run_notify(const struct command *self, int argc, char **argv) {
    static struct settings settings = {.state = "/var/lib/slotshare"};
    static struct notifier notifier = {
        .settings = &settings, .snapshot.checks_host = true, .report = -1};

    const int first = command_parse_or_exit(self, argc, argv, &settings);
    if (first < argc || settings.test == (settings.every_ms != 0)) {
        return command_print_usage_error(self, "write --test to send a test mail");
    }

    bridge_client_init(&settings.client, self);
    if (!become_owner_of_segments(&settings.client)) {
        print_line(stderr, "%s: cannot become the owner of the segment's directory: %s",
                   self->program, strerror(errno));
        return EX_OSERR;
    }

    notifier.reader.name = settings.client.name;
    notifier.reader.directory = settings.client.directory;
    if (settings.test) {
        return send_test(&notifier);
    }
    run_service(&notifier);
}

const struct command command_notify = {
    .program = "slotshare notify",
    .synopsis = "[OPTION]... --test\n"
                "slotshare notify [OPTION]... --every SECONDS",
    .summary = "test or run the service for the options notify and pause_when",
    .examples = "slotshare notify --test",
    .details =
        "The service slotshare-notify runs on each host. It pauses a sender at an alarm that its\n"
        "limit names in pause_when. It mails the address in notify when a warning or a critical\n"
        "problem begins or ends, when it has paused a sender, and when nine tenths of a long\n"
        "quota are used. It acts on what it has seen twice in a row. One host acts for a cluster.\n"
        "\n"
        "Mail goes to the program sendmail, from the user slotshare. If root starts this command,\n"
        "it becomes the owner of the segment's directory.",
    .options = option_rows,
    .operands = "",
    .exits = "  0      sendmail has taken the test mail\n"
             "  64     wrong usage\n"
             "  69     there is no sendmail, or it has failed\n"
             "  71     an error of the operating system\n"
             "  78     no address is in force",
    .run = run_notify,
};
