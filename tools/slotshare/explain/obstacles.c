/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: choose the problem that best explains why mail does not arrive, and name
 * the others without repeating the answer.
 *
 * The problems are those entries of `slotshare status` that concern the mail (concern.h). The
 * *obstacle* is the most serious of them that stops the mail of this host, whatever its limits
 * say. Each problem has texts for what is wrong, for its cost, and for its *remedy*: advice and
 * a command. docs/reference/messages.md lists their kinds.
 */
#include "tools/slotshare/explain/obstacles.h"

#include <string.h>

#include "shm/monitor/mail/table.h"
#include "tools/slotshare/explain/concern.h"
#include "tools/slotshare/explain/question.h"

static bool is_kind(const struct problem *problem, const char *kind) {
    return strcmp(problem->kind, kind) == 0;
}

/* Return whether a problem is of this host, or of the whole cluster. */
static bool is_of_this_host(const struct findings *facts, const struct problem *problem) {
    return *problem->node == '\0' || strcmp(problem->node, facts->problems.node) == 0;
}

static bool stops_mail(const struct problem *problem) {
    if (problem->level == PROBLEM_CRITICAL || is_kind(problem, "holder")) {
        return true;
    }
    if (is_kind(problem, "unreachable") || is_kind(problem, "refused")) {
        return true;
    }
    return is_kind(problem, "blocked") || is_kind(problem, "stuck");
}

/* Rank problems by their level, and within a level by how much they say about why mail does not
 * arrive. */
static int rank_of_obstacle(const struct problem *problem) {
    enum { SYMPTOM, OF_HOST, OF_RECEIVER, RANKS_PER_LEVEL };

    int rank = OF_HOST;
    if (problem_is_of_receiver(problem)) {
        rank = OF_RECEIVER;
    } else if (is_kind(problem, "stuck")) {
        rank = SYMPTOM;
    }
    return RANKS_PER_LEVEL * (int)problem->level + rank;
}

const struct problem *explain_find_obstacle(const struct findings *facts) {
    const struct problem_list *problems = &facts->problems;
    const struct problem *obstacle = NULL;

    for (const struct problem *problem = problems->row; problem < problems->row + problems->count;
         problem++) {
        if (!is_of_this_host(facts, problem) || !stops_mail(problem)) {
            continue;
        }
        if (obstacle == NULL || rank_of_obstacle(problem) > rank_of_obstacle(obstacle)) {
            obstacle = problem;
        }
    }
    return obstacle;
}

/* Write a text after a prefix, unless it is empty. Control characters are replaced, because a
 * receiver's reply or another host's text must not add clauses or commands. */
static void write_text(FILE *line, const char *prefix, const char text[PROBLEM_PART_MAX]) {
    char copy[PROBLEM_PART_MAX];
    if (*text != '\0') {
        memcpy(copy, text, sizeof copy);
        fprintf(line, "%s%s", prefix, text_make_printable(copy));
    }
}

/* Write what is wrong. With `with_cost`, add since when, and what it costs. */
static void write_cause(FILE *line, const struct problem *problem, bool with_cost) {
    write_text(line, "", problem->what);
    if (with_cost && problem->since != 0) {
        fprintf(line, " since %s", text_day_and_time(problem->since).text);
    }
    if (with_cost) {
        write_text(line, ": ", problem->cost);
    }
}

static void write_remedy(FILE *line, const struct problem *problem) {
    write_text(line, "\n", problem->advice);
    write_text(line, ":\t", problem->command);
}

/* Unlike the other alarms, "blocked" can outlast the refusals by a day. */
static const char *verdict_on_obstacle(const struct problem *obstacle) {
    if (is_kind(obstacle, "blocked")) {
        return "the receiver has REFUSED mail";
    }
    return problem_is_of_receiver(obstacle) ? "mail is NOT ACCEPTED" : "this host has a PROBLEM";
}

void explain_write_obstacle(FILE *line, const struct findings *facts,
                            const struct problem *obstacle) {
    if (obstacle->mail == PROBLEM_MAIL_TO_RELAY && !explain_goes_to(facts, obstacle->about)) {
        fputs("if it takes the relay, ", line);
    }
    fprintf(line, "%s" CAUSE, verdict_on_obstacle(obstacle));
    write_cause(line, obstacle, /* with_cost = */ true);
    write_remedy(line, obstacle);
}

/* Return whether the answer so far has covered this problem. */
static bool is_already_said(const struct findings *facts, const struct answer_state *said,
                            const struct problem *problem) {
    const bool is_of_limit =
        said->limit != NULL && explain_is_about_limit(facts, said->limit, problem->about);

    if (is_kind(problem, PROBLEM_WAITS)) {
        const json_t *row = mail_table_find_row(facts->snapshot.mail, problem->about);
        if (problem->level != PROBLEM_NOTE) {
            return false;
        }
        return (is_of_limit && said->waits) || (row != NULL && row == facts->queue);
    }
    if (is_kind(problem, PROBLEM_OVERRIDE)) {
        return is_of_limit;
    }
    if (is_kind(problem, "paced")) {
        return said->pace && *problem->advice == '\0';
    }
    if (is_kind(problem, "drained")) {
        return said->waits && is_of_this_host(facts, problem);
    }
    return problem == said->obstacle;
}

/* Return whether a problem is written with its cost. That is so if it is about a limit or a
 * receiver, or is at least a warning about this host. Any other problem is only named. */
static bool needs_details(const struct findings *facts, const struct problem *problem) {
    return problem->mail == PROBLEM_MAIL_OF_LIMIT || problem_is_of_receiver(problem) ||
           (problem->level > PROBLEM_NOTE && is_of_this_host(facts, problem));
}

/* Return whether a problem's remedy is worth writing. The remedy for waiting mail would be to
 * run slotshare explain, and an override needs none. */
static bool needs_remedy(const struct findings *facts, const struct problem *problem) {
    return needs_details(facts, problem) && !is_kind(problem, PROBLEM_WAITS) &&
           !is_kind(problem, PROBLEM_OVERRIDE);
}

void explain_write_other_problems(FILE *line, const struct findings *facts,
                                  const struct answer_state *said) {
    const struct problem_list *problems = &facts->problems;
    const struct problem *with_remedy = said->obstacle;

    /* Only one problem gets its remedy: the obstacle, or else the first that needs one. */
    for (const struct problem *problem = problems->row; problem < problems->row + problems->count;
         problem++) {
        if (with_remedy == NULL && !is_already_said(facts, said, problem) &&
            needs_remedy(facts, problem)) {
            with_remedy = problem;
            fputs("\nbesides, ", line);
            write_cause(line, problem, /* with_cost = */ true);
            write_remedy(line, problem);
        }
    }

    /* Name all the others in one clause. */
    const char *separator = "\nstatus also lists: ";
    for (const struct problem *problem = problems->row; problem < problems->row + problems->count;
         problem++) {
        if (problem != with_remedy && !is_already_said(facts, said, problem)) {
            const bool repeats_cost =
                with_remedy != NULL && strcmp(problem->cost, with_remedy->cost) == 0;
            fputs(separator, line);
            write_cause(line, problem, needs_details(facts, problem) && !repeats_cost);
            separator = "; ";
        }
    }
}
