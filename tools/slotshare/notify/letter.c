/* SPDX-License-Identifier: MIT */
/*
 * Write a notice, and hand it to the host's sendmail. As with cron, the mail server chooses the
 * sender, and adds From, Date and Message-ID. Many relays reject the null sender.
 *
 * Outsiders choose the names of senders and the replies of receivers. So the subject has only
 * printable ASCII, and no line of the text can begin with their bytes.
 */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include "shm/monitor/format/tables.h"
#include "shm/monitor/suggested_command.h"
#include "tools/lib/print.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/notify/round.h"

#define RUNBOOK "/usr/share/doc/slotshare/docs/runbook.md"

enum {
    SUBJECT_MAX = 160,
    PATIENCE_S = 60, /* for sendmail, which may talk to a relay */
};

/* ---- sendmail ---- */

/* An ordinary user's PATH lacks /usr/sbin. */
static bool find_sendmail(char path[PATH_MAX]) {
    const char *usual = getenv("PATH");
    char list[2 * PATH_MAX];
    (void)snprintf(list, sizeof list, "%s:/usr/sbin", usual != NULL ? usual : "");

    for (char *rest = list; rest != NULL;) {
        const char *directory = strsep(&rest, ":");
        (void)snprintf(path, PATH_MAX, "%.*s/sendmail", PATH_MAX / 2, directory);
        if (*directory == '/' && access(path, X_OK) == 0) {
            return true;
        }
    }
    return false;
}

bool letter_find_mailer(char error[LETTER_ERROR_BYTES]) {
    char path[PATH_MAX];
    if (find_sendmail(path)) {
        return true;
    }

    (void)snprintf(error, LETTER_ERROR_BYTES,
                   "this host has no sendmail: install a mail server, or the package msmtp-mta");
    return false;
}

/* @return as waitpid() gives it; -1: it has not ended in time, and was killed */
static int wait_for_mailer(pid_t child) {
    enum { STEP_MS = 20 };
    int status = -1;

    for (int waited_ms = 0; waited_ms < PATIENCE_S * 1000; waited_ms += STEP_MS) {
        if (waitpid(child, &status, WNOHANG) != 0) {
            return status;
        }
        (void)poll(NULL, 0, STEP_MS);
    }
    (void)kill(child, SIGKILL);
    (void)waitpid(child, NULL, 0);
    return -1;
}

static void describe_failure(const char *path, int status, int output,
                             char error[LETTER_ERROR_BYTES]) {
    char said[LETTER_ERROR_BYTES / 2] = "";
    (void)!pread(output, said, sizeof said - 1, 0);
    said[strcspn(said, "\r\n")] = '\0';

    if (status == -1) {
        (void)snprintf(error, LETTER_ERROR_BYTES, "%.64s has not ended within %d s", path,
                       PATIENCE_S);
    } else {
        (void)snprintf(error, LETTER_ERROR_BYTES, "%.64s has failed with the status %d%s%s", path,
                       WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status),
                       *said != '\0' ? ": " : "", text_make_printable(said));
    }
}

/* Its input and output are files, so that it never waits for this process. */
static bool run_sendmail(const char *to, int letter, char error[LETTER_ERROR_BYTES]) {
    char path[PATH_MAX];
    if (!find_sendmail(path)) {
        return letter_find_mailer(error);
    }

    const int output = memfd_create("sendmail", MFD_CLOEXEC);
    const pid_t child = output >= 0 ? fork() : -1;
    if (child == 0) {
        (void)dup2(letter, STDIN_FILENO);
        (void)dup2(output, STDOUT_FILENO);
        (void)dup2(output, STDERR_FILENO);
        (void)execl(path, "sendmail", "-i", "--", to, (char *)NULL);
        perror("it cannot be started");
        _exit(EXIT_FAILURE);
    }

    int status = -1;
    if (child < 0) {
        (void)snprintf(error, LETTER_ERROR_BYTES, "cannot start sendmail: %s", strerror(errno));
    } else if ((status = wait_for_mailer(child)) != 0) {
        describe_failure(path, status, output, error);
    }
    (void)close(output);
    return status == 0;
}

/* ---- the text ---- */

/* "=?" would begin an encoded word of RFC 2047, which a reader shows as other text. */
static void make_header_text(char *text) {
    for (char *byte = text; *byte != '\0'; byte++) {
        const bool begins_encoded_word =
            byte[0] == '=' && (byte[1] == '?' || byte[1] < ' ' || byte[1] > '~');
        if (*byte < ' ' || *byte > '~') {
            *byte = '?';
        } else if (begins_encoded_word) {
            *byte = '_';
        }
    }
}

static void name_this_host(const struct round *round, char out[HOST_NAME_MAX + 1]) {
    if (*round->problems->node != '\0' || gethostname(out, HOST_NAME_MAX + 1) != 0) {
        (void)snprintf(out, HOST_NAME_MAX + 1, "%.*s", HOST_NAME_MAX, round->problems->node);
    }
}

/* @param further  how many more items the text has
 * @return NULL: `error` says why */
static FILE *begin_letter(const struct round *round, const char *label, const char *topic,
                          size_t further, char error[LETTER_ERROR_BYTES]) {
    char host[HOST_NAME_MAX + 1] = "";
    char subject[SUBJECT_MAX + 1];

    const int fd = memfd_create("notice", MFD_CLOEXEC);
    FILE *out = fd >= 0 ? fdopen(fd, "w+") : NULL;
    if (out == NULL) {
        (void)snprintf(error, LETTER_ERROR_BYTES, "cannot write the mail: %s", strerror(errno));
        (void)close(fd);
        return NULL;
    }

    name_this_host(round, host);
    (void)snprintf(subject, sizeof subject, "slotshare on %s: %s%s", host, label, topic);
    make_header_text(subject);
    fprintf(out, "To: %s\nSubject: %s", round->conf->notify, subject);
    if (further > 0) {
        fprintf(out, " (and %zu more)", further);
    }
    fputs("\nAuto-Submitted: auto-generated\n"
          "MIME-Version: 1.0\n"
          "Content-Type: text/plain; charset=utf-8\n"
          "Content-Transfer-Encoding: 8bit\n\n",
          out);
    return out;
}

/* Write the problems and pauses that are no news, or not yet, so that each mail shows all that is
 * wrong. A pause ends its sender's alarm, and that end alone would read as if all were well. */
static void write_other_problems(FILE *out, const struct round *round,
                                 const struct problem_list *news) {
    struct problem_list others = *round->problems;
    size_t i;
    const json_t *pause;

    while (others.count > 0 && others.row[others.count - 1].level == PROBLEM_NOTE) {
        others.count--;
    }
    json_array_foreach(round->snapshot->pauses, i, pause) {
        problem_add_pause_note(&others, pause);
    }
    for (const struct problem *row = news->row; row < news->row + news->count; row++) {
        problem_remove(&others, problem_list_find(&others, row->kind, row->node, row->about));
    }

    if (others.count > 0) {
        fputs("Also at present:\n\n", out);
        tables_print_problem_list(out, &others);
        fputc('\n', out);
    }
}

static bool end_and_send_letter(FILE *out, const struct round *round,
                                char error[LETTER_ERROR_BYTES]) {
    fputs("For the present state, run: sudo slotshare status", out);
    suggested_command_write_segment(out, round->client->name, round->client->directory);
    fputc('\n', out);

    bool is_sent = false;
    if (fflush(out) != 0 || lseek(fileno(out), 0, SEEK_SET) != 0) {
        (void)snprintf(error, LETTER_ERROR_BYTES, "cannot write the mail: %s", strerror(errno));
    } else {
        is_sent = run_sendmail(round->conf->notify, fileno(out), error);
    }
    (void)fclose(out);
    return is_sent;
}

static const struct problem *find_headline(const struct news *news) {
    const struct problem *pause = problem_list_find(&news->begun, PROBLEM_PAUSE, NULL, NULL);

    if (pause != NULL && problem_worst_level(&news->begun) < PROBLEM_CRITICAL) {
        return pause;
    }
    return news->begun.count > 0 ? &news->begun.row[0] : NULL;
}

bool letter_send_news(const struct round *round, const struct news *news,
                      char error[LETTER_ERROR_BYTES]) {
    static const char *const labels[] = {
        [PROBLEM_NOTE] = "", [PROBLEM_WARNING] = "WARNING: ", [PROBLEM_CRITICAL] = "CRITICAL: "};
    const struct problem *headline = find_headline(news);
    const size_t further = news->begun.count + json_array_size(news->ended) - 1;
    size_t i;
    const json_t *text;

    FILE *out =
        headline != NULL
            ? begin_letter(round, labels[headline->level], headline->what, further, error)
            : begin_letter(round, "ended: ", json_string_value(json_array_get(news->ended, 0)),
                           further, error);
    if (out == NULL) {
        return false;
    }

    if (news->begun.count > 0) {
        fputs("New:\n\n", out);
        tables_print_problem_list(out, &news->begun);
        fputc('\n', out);
    }
    if (news->has_pause) {
        fputs("The mail of a paused sender stays in the queue, and leaves when the pause ends.\n"
              "If the account is hacked, first change its password, and delete that mail.\n"
              "The commands are in " RUNBOOK "#a-hacked-account\n\n",
              out);
    }
    json_array_foreach(news->ended, i, text) {
        fputs(i == 0 ? "Ended:\n\n" : "", out);
        print_line(out, "%-*s%s", LABEL_WIDTH, "", json_string_value(text));
        fputs(i + 1 == json_array_size(news->ended) ? "\n" : "", out);
    }
    write_other_problems(out, round, &news->begun);
    return end_and_send_letter(out, round, error);
}

bool letter_send_test(const struct round *round, char error[LETTER_ERROR_BYTES]) {
    struct problem_list none;

    FILE *out = begin_letter(round, "", "a test", /* further = */ 0, error);
    if (out == NULL) {
        return false;
    }

    fputs(
        "'slotshare notify --test' has sent this. Notices of this host will come the same way.\n\n",
        out);
    problem_list_init(&none, "");
    write_other_problems(out, round, &none);
    return end_and_send_letter(out, round, error);
}
