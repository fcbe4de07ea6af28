/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The one thread that scans the segment at regular times. A million counters take a third of a
 * second, which the main loop cannot spare. One pass finds the problems for the status model, and
 * every few seconds also feeds the history. The thread pauses for longer if a pass is expensive.
 * Thread-safe.
 */
#include "shm/monitor/health/list.h"

struct bypass_detector;
struct mail_reports;
struct sampler;
struct web;
struct history;

/** All of this must exist until the process ends. */
struct sampler_options {
    const char *name, *directory;     /**< where the segment is, which need not exist yet */
    struct bypass_detector *detector; /**< finds connections without a slot; NULL: none */
    struct history *history;          /**< the history to add samples to; NULL: none */
    struct web *web;                  /**< the status page to pass them to; NULL: none */
};

/** Start the thread, which runs until the process ends. @return NULL: no memory, or no thread */
struct sampler *sampler_start(const struct sampler_options *options);

/** Replace the entries of a list by the problems that the last pass has found.
 * @param sampler  NULL: do nothing */
void sampler_get_problems(struct sampler *sampler, struct problem_list *out);

/** Return a new object about the pauses that the last pass has seen in force: "until" has the end
 * of each by its words, and "ways" is from host_list_ways_of_sending(). NULL: there was no pass */
json_t *sampler_copy_pauses(struct sampler *sampler);

/** Move the reports of the services that hold slots on this host to *out, and free its old ones.
 * @return false: the reports have not changed since the last call, or sampler is NULL */
bool sampler_take_mail_reports(struct sampler *sampler, struct mail_reports *out);

/** Pass the cluster's problems on to the history, which learns from them for which limits mail
 * waits on any node.
 * @param sampler  NULL: do nothing */
void sampler_set_cluster_problems(struct sampler *sampler, const struct problem_list *problems);
