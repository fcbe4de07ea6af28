/* SPDX-License-Identifier: MIT */
/* Remember which addresses a delivery (a *job*, job.h) had tried when a limit stopped it, so
 * that the watcher's retry goes on from there, and does not use up the limits at the first
 * address again.
 *
 * The records are in a cache of fixed size, by message and next hop. CACHE_PLACE() returns the
 * entry that has a key, or else the entry to replace. Losing a record costs only an attempt. */
#include "tools/adapters/postfix/watcher/deliveries/resume.h"

#include <stdio.h>
#include <string.h>

#include "shm/util/cache.h"
#include "shm/util/text.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"

/* The size of the cache. A message whose delivery was stopped is among the oldest that wait for its
 * limits, so few such messages wait at a time. */
enum { STOPPED_MAX = 8192 };

/* A delivery that a limit has stopped. */
struct stopped {
    struct cached cached; /* by job_mail_id() */
    struct visits visits;
    unsigned recipients; /* of the stopped delivery; a larger one does not resume it */
};

static struct stopped stopped_deliveries[STOPPED_MAX];

static struct stopped *find_stopped(const struct job *job) {
    struct stopped *stopped = CACHE_PLACE(stopped_deliveries, job_mail_id(job));
    return stopped->cached.key == job_mail_id(job) ? stopped : NULL;
}

static bool contains_path(const uint64_t *paths, unsigned count, uint64_t path) {
    for (unsigned i = 0; i < count; i++) {
        if (paths[i] == path) {
            return true;
        }
    }
    return false;
}

void resume_begin(struct job *job) {
    /* Postfix splits a long list into several deliveries, which share the record. A host that has
     * put off a few recipients may well take a larger batch. */
    const struct stopped *stopped = find_stopped(job);
    if (stopped != NULL && job->recipients <= stopped->recipients) {
        job->visits = stopped->visits;
        job->visits.inherited = job->visits.count;
    }
}

bool resume_is_active(const struct job *job) {
    return job->visits.inherited > 0;
}

void resume_note_visit(struct job *job, const struct connection *connection) {
    /* No batch of the message may pass over a host that takes mail. And if a connection from the
     * cache fails before its transaction, it may only have been too old. */
    const bool has_had_transaction = job->counted > 0;
    const bool is_from_cache = connection->opened_at < job->asked_at;
    if (job->result.progress == PROGRESS_ACCEPTED || (!has_had_transaction && is_from_cache)) {
        return;
    }

    struct visits *visits = &job->visits;
    const uint64_t path = limits_hash_name(connection->path.text);
    if (visits->count < VISITS_MAX && !contains_path(visits->path, visits->count, path)) {
        visits->path[visits->count++] = path;
    }
    if (has_had_transaction) {
        visits->sessions++;
    }

    /* After a 421, the receiver hangs up, so that session is not complete. */
    if (job->result.progress == PROGRESS_MAIL_DEFERRED &&
        strncmp(job->result.reply, "421", 3) != 0) {
        (void)snprintf(visits->reply, sizeof visits->reply, "%.*s", VISIT_REPLY_BYTES - 1,
                       job->result.reply);
        (void)text_make_printable(visits->reply);
    }
}

bool resume_has_session_left(const struct job *job) {
    return job->visits.sessions < settings->session_limit;
}

bool resume_passes_over(const struct job *job, const char *domain, const struct path *path) {
    const struct visits *visits = &job->visits;
    if (!resume_is_active(job) || job->is_last_attempt) {
        return false;
    }

    /* Postfix counts only the sessions since the retry, and begins again at each next hop. */
    if (strcmp(domain, job->domain) == 0 && !resume_has_session_left(job)) {
        return true;
    }
    return contains_path(visits->path, visits->inherited, limits_hash_name(path->text));
}

const char *resume_reason(const struct job *job) {
    if (job->visits.reply[0] != '\0') {
        return job->visits.reply;
    }
    return "not tried: this delivery continues an earlier one";
}

void resume_save(const struct job *job, const struct path *stopped_at) {
    struct visits visits = job->visits;

    /* Postfix can come back to an address, for example without TLS after a failed handshake. If a
     * limit has stopped that second attempt, the retry must not pass over the address. */
    const bool has_own_visits = visits.count > visits.inherited;
    if (stopped_at != NULL && has_own_visits &&
        visits.path[visits.count - 1] == limits_hash_name(stopped_at->text)) {
        visits.count--;
    }
    if (visits.count == 0 || job->queue_id[0] == '\0') {
        return;
    }

    struct stopped *stopped = CACHE_PLACE(stopped_deliveries, job_mail_id(job));
    *stopped = (struct stopped){.cached = {.key = job_mail_id(job), .used_at = now},
                                .visits = visits,
                                .recipients = job->recipients};
}

void resume_forget(const struct job *job) {
    struct stopped *stopped = find_stopped(job);
    if (stopped != NULL) {
        *stopped = (struct stopped){0};
    }
}
