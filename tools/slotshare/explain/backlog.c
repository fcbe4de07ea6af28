/* SPDX-License-Identifier: MIT */
#include "tools/slotshare/explain/backlog.h"

#include <fcntl.h>
#include <jansson.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "tools/slotshare/subprocess.h"

enum { PATIENCE_S = 3, AGE_MAX = 1000000 };

static bool is_for_domain(const char *address, const char *domain) {
    const char *at = address != NULL ? strrchr(address, '@') : NULL;
    return *domain == '\0' || (at != NULL && strcasecmp(at + 1, domain) == 0);
}

static void count_queued_message(struct backlog *out, int64_t age_s) {
    out->messages++;
    out->oldest_s = age_s > out->oldest_s ? age_s : out->oldest_s;
}

/* Each line is a JSON object: see postqueue(1). Mail on hold does not wait for a limit. */
void backlog_parse_postfix(FILE *list, const char *domain, struct backlog *out) {
    char *line = NULL;
    size_t room = 0;
    while (getline(&line, &room, list) > 0) {
        json_t *message = json_loads(line, 0, NULL);
        const char *queue = json_string_value(json_object_get(message, "queue_name"));
        const int64_t arrived = json_integer_value(json_object_get(message, "arrival_time"));
        bool counts = false;
        size_t i;
        json_t *recipient;
        json_array_foreach(json_object_get(message, "recipients"), i, recipient) {
            counts =
                counts ||
                is_for_domain(json_string_value(json_object_get(recipient, "address")), domain);
        }
        if (counts && (queue == NULL || strcmp(queue, "hold") != 0)) {
            count_queued_message(out, arrived > 0 ? time(NULL) - arrived : 0);
        }
        json_decref(message);
    }
    free(line);
}

/* A message is a line "25m  2.9K ID <SENDER>", a line for each recipient, and an empty line. A
 * recipient that has got it is marked with "D". */
void backlog_parse_exim(FILE *list, const char *domain, struct backlog *out) {
    char *line = NULL;
    size_t room = 0;
    bool at_head = true;
    int64_t age_s = -1; /* -1: this message is counted already, or not valid */
    while (getline(&line, &room, list) > 0) {
        line[strcspn(line, "\n")] = '\0';
        char *text = line + strspn(line, " ");
        if (at_head) {
            const long number = strtol(text, &text, 10);
            const int64_t unit = *text == 'm' ? 60 : *text == 'h' ? 3600 : *text == 'd' ? 86400 : 0;
            age_s = unit != 0 && number >= 0 && number < AGE_MAX ? number * unit : -1;
        } else if (age_s >= 0 && *text != '\0' && strncmp(text, "D ", 2) != 0 &&
                   strncmp(text, "+D ", 3) != 0 && is_for_domain(text, domain)) {
            count_queued_message(out, age_s);
            age_s = -1;
        }
        at_head = *line == '\0';
    }
    free(line);
}

struct lister {
    const char *server, *program, *option;
    void (*parse)(FILE *list, const char *domain, struct backlog *out);
};

static volatile sig_atomic_t timed_out;
static volatile sig_atomic_t reading = -1;

/* Make the next read fail, too, in case the signal has interrupted none. */
static void on_alarm(int signal) {
    (void)signal;
    timed_out = 1;
    (void)fcntl(reading, F_SETFL, O_NONBLOCK);
}

/* @return false: it has listed no queue */
static bool run_queue_listing(const struct lister *lister, struct backlog *out) {
    pid_t child;
    int status = EXIT_FAILURE;
    FILE *list =
        subprocess_open((const char *const[]){lister->program, lister->option, NULL}, &child);
    if (list == NULL) {
        return false;
    }
    reading = fileno(list);
    timed_out = 0;
    (void)sigaction(SIGALRM, &(struct sigaction){.sa_handler = on_alarm}, NULL);
    (void)alarm(PATIENCE_S);
    lister->parse(list, out->domain, out);
    if (timed_out == 0) {
        (void)waitpid(child, &status, 0);
    }
    (void)alarm(0);
    (void)fclose(list); /* a lister that still writes ends by SIGPIPE */
    out->partial = timed_out != 0;
    return status == 0 || (out->partial && out->messages > 0);
}

void backlog_read(const char *domain, struct backlog *out) {
    static const struct lister listers[] = {{"Postfix", "postqueue", "-j", backlog_parse_postfix},
                                            {"Exim", "exim", "-bp", backlog_parse_exim}};
    for (size_t i = 0; i < sizeof listers / sizeof *listers; i++) {
        *out = (struct backlog){.server = listers[i].server, .domain = domain};
        if (run_queue_listing(&listers[i], out)) {
            return;
        }
    }
    *out = (struct backlog){0};
}
