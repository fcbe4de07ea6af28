/* SPDX-License-Identifier: MIT */
/*
 * The handle that all SMTP clients of a process share, and that is opened again when its segment
 * is removed or replaced. A client *pins* the handle while it uses it. An attachment has four
 * states:
 *
 *   UNOPENED -> DORMANT   the segment was opened. A failure is retried after ATTACHMENT_REOPEN_MS
 *   DORMANT  -> SERVING   a client needs the handle, so the process becomes an owner in the segment
 *   SERVING  -> DORMANT   in the child of a fork(), which does not inherit that ownership
 *   SERVING  -> RETIRED   the segment is obsolete; also from DORMANT. No new pins are given
 *   RETIRED  -> UNOPENED  the last pin has gone, and the handle is closed
 *
 * While it is SERVING, a thread checks the segment every second, so that a pin needs neither a
 * lock nor a system call. One mutex protects all attachments of the process.
 */
#include "shm/api/smtp/attachment.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "shm/api/thread.h"

enum { CHECK_INTERVAL_S = 1 };

enum attachment_state {
    UNOPENED, /* there is no handle, and `result` says why */
    DORMANT,  /* the segment is mapped, but this process is no owner */
    SERVING,
    RETIRED,
};

/* Every field but `pins` changes only under the mutex. The atomic ones are accessed with plain
 * operators, which are seq_cst: either a new pin sees RETIRED, or the thread that would close the
 * handle sees the pin. */
struct attachment {
    _Atomic enum attachment_state state;
    _Atomic unsigned pins;
    _Atomic bool has_thread; /* watch_segment() runs; if not, each pin checks the segment */
    slotshare *handle;       /* NULL while UNOPENED */
    slotshare_queue *queue;  /* for non-blocking clients; NULL until one needs it */
    bool had_limits;         /* an opening has shown that this host has limits; never reset */
    uint64_t reopen_at;      /* the earliest time of the next opening, on clock_coarse() */
    int result;              /* why no pin can be given while the state is not SERVING */
    char reason[ATTACHMENT_REASON_BYTES]; /* the text for `result` */
    struct attachment *next;
    char config[]; /* the path of the configuration file; "": this host's usual one */
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct attachment *attachments;
static unsigned fork_count;

static void lock(void) {
    pthread_mutex_lock(&mutex);
}

static void unlock(void) {
    pthread_mutex_unlock(&mutex);
}

/* ---- changes of the state: the caller holds the mutex ---- */

static void set_result(struct attachment *self, int result, const char *reason) {
    self->result = result;
    (void)snprintf(self->reason, sizeof self->reason, "%s", reason);
}

/* Return the configuration file to pass to slotshare_open(), or NULL for none. A worker that may
 * not read this host's file can still use the usual segment. */
static const char *config_to_open(const struct attachment *self) {
    if (self->config[0] != '\0') {
        return self->config;
    }
    const char *usual = conf_find_usual_file();
    return usual != NULL && eaccess(usual, R_OK) == 0 ? usual : NULL;
}

/* slotshare_open() has made this process an owner. Undo that, and leave the handle as the child
 * of a fork() inherits it: mapped, and ready to attach at its first use. */
static void give_up_ownership(slotshare *handle) {
    pthread_mutex_lock(&handle->mutex);
    handle_detach(handle);
    handle_reset_after_fork(handle);
    pthread_mutex_unlock(&handle->mutex);
}

/* Try to go from UNOPENED to DORMANT. On failure, `result` and `reason` say why. */
static void open_handle(struct attachment *self) {
    const struct slotshare_options options = {.size = sizeof options,
                                              .config = config_to_open(self),
                                              .error = self->reason,
                                              .error_size = sizeof self->reason};
    self->reopen_at = clock_coarse() + ATTACHMENT_REOPEN_MS;
    self->result = slotshare_open(&self->handle, NULL, &options);

    /* SLOTSHARE_ENOSEGMENT lets mail go without limits. But after chroot(), every host looks as if
     * it had none, so do not believe it once this host has had limits. Every other result shows
     * that it has some, except a lack of resources. */
    const bool lacks_resources = self->result == SLOTSHARE_ESYSTEM && errno != EACCES;
    if (self->result == SLOTSHARE_ENOSEGMENT && self->had_limits) {
        set_result(self, SLOTSHARE_EGONE,
                   "this host's limits were removed, or are out of reach: restart this program");
    } else if (self->result != SLOTSHARE_ENOSEGMENT && !lacks_resources) {
        self->had_limits = true;
    }

    if (self->result == SLOTSHARE_OK) {
        give_up_ownership(self->handle);
        self->handle->leaves_quotas = true;
        self->state = DORMANT;
    }
}

static void close_if_retired_and_unused(struct attachment *self) {
    if (self->state == RETIRED && self->pins == 0) {
        slotshare_queue_close(self->queue);
        slotshare_close(self->handle);
        self->queue = NULL;
        self->handle = NULL;
        self->state = UNOPENED;
    }
}

static void retire(struct attachment *self) {
    set_result(self, SLOTSHARE_EGONE, "the segment is being replaced");
    self->state = RETIRED;
    close_if_retired_and_unused(self);
}

/* Return whether the handle's segment was closed, removed or replaced, or must make way for one
 * of another version. */
static bool is_obsolete(slotshare *handle) {
    struct segment *segment = &handle->segment;
    if (segment_is_closed(segment) || segment_awaits_replacement(segment)) {
        return true;
    }
    if (segment_file_is_current(segment)) {
        return false;
    }

    /* The path no longer leads to this segment, but after chroot() that proves nothing. So believe
     * it only if the lock file is still visible by its path, or was removed as well. */
    struct stat lock_file;
    if (stat(segment->lock_path, &lock_file) == 0) {
        return true;
    }
    pthread_mutex_lock(&handle->mutex);
    const int fd = segment_liveness_probe_fd(segment);
    pthread_mutex_unlock(&handle->mutex);
    return fstat(fd, &lock_file) == 0 && lock_file.st_nlink == 0;
}

static void retire_if_obsolete(struct attachment *self) {
    if (self->handle != NULL && self->state == SERVING && is_obsolete(self->handle)) {
        retire(self);
    }
}

/* Try to go from DORMANT to SERVING. The segment is checked only after this process has become
 * an owner, because until then another process can replace it. */
static void become_owner_if_dormant(struct attachment *self) {
    if (self->handle == NULL || self->state != DORMANT) {
        return;
    }

    struct thread *thread;
    const int result = handle_get_thread_state(self->handle, &thread);

    if (result == SLOTSHARE_EGONE || is_obsolete(self->handle)) {
        retire(self);
    } else if (result != SLOTSHARE_OK) {
        set_result(self, result, slotshare_strerror(result));
    } else {
        self->state = SERVING;
    }
}

/* ---- the thread ---- */

/* The thread: retire the handle when its segment becomes obsolete, even if no client calls. It
 * ends when the attachment stops SERVING. */
static void *watch_segment(void *attachment) {
    struct attachment *self = attachment;

    lock();
    while (self->state == SERVING) {
        unlock();
        (void)sleep(CHECK_INTERVAL_S);
        lock();
        retire_if_obsolete(self);
    }
    self->has_thread = false;
    unlock();
    return NULL;
}

/* Bring the state as near to SERVING as it gets now. The caller holds the mutex. */
static void try_to_serve(struct attachment *self) {
    retire_if_obsolete(self);
    close_if_retired_and_unused(self);
    become_owner_if_dormant(self);

    if (self->state == UNOPENED && clock_coarse() >= self->reopen_at) {
        open_handle(self);
        become_owner_if_dormant(self);
    }

    pthread_t thread;
    if (self->state == SERVING && !self->has_thread &&
        thread_start(&thread, watch_segment, self) == 0) {
        (void)pthread_detach(thread);
        self->has_thread = true;
    }
}

/* ---- fork() ---- */

/* The child has no pins and no threads, and is no owner. The mutex was locked before the fork(). */
static void reset_in_child(void) {
    fork_count++;
    for (struct attachment *each = attachments; each != NULL; each = each->next) {
        slotshare_queue_close(each->queue);
        each->queue = NULL;
        each->pins = 0;
        each->has_thread = false;
        if (each->state == SERVING) {
            each->state = DORMANT;
        }
    }
    unlock();
}

/* These are registered later than the handlers of handle.c, so that fork() takes this mutex before
 * theirs, as opening a handle does. */
static void register_fork_handlers(void) {
    (void)pthread_atfork(lock, unlock, reset_in_child);
}

unsigned attachment_fork_count(void) {
    return fork_count;
}

/* ---- for clients ---- */

static struct attachment *find_or_create(const char *config) {
    for (struct attachment *each = attachments; each != NULL; each = each->next) {
        if (strcmp(each->config, config) == 0) {
            return each;
        }
    }

    const size_t size = strlen(config) + 1;
    struct attachment *self = calloc(1, sizeof *self + size);
    if (self != NULL) {
        memcpy(self->config, config, size);
        self->next = attachments;
        attachments = self;
        open_handle(self);
    }
    return self;
}

struct attachment *attachment_get(const char *config) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    (void)pthread_once(&once, register_fork_handlers);

    lock();
    struct attachment *self = find_or_create(config);
    unlock();
    return self;
}

int attachment_pin(struct attachment *self, slotshare **out, char reason[ATTACHMENT_REASON_BYTES]) {
    /* The fast path. Pin before reading the state, so that the handle cannot close meanwhile. */
    self->pins++;
    if (self->state == SERVING && self->has_thread) {
        *out = self->handle;
        return SLOTSHARE_OK;
    }
    self->pins--;

    int result = SLOTSHARE_OK;
    *out = NULL;

    lock();
    try_to_serve(self);
    if (self->state == SERVING) {
        self->pins++;
        *out = self->handle;
    } else if (self->result != SLOTSHARE_ENOSEGMENT) {
        result = self->result;
        memcpy(reason, self->reason, sizeof self->reason);
    }
    unlock();
    return result;
}

void attachment_unpin(struct attachment *self) {
    self->pins--;
    if (self->state == RETIRED) {
        lock();
        close_if_retired_and_unused(self);
        unlock();
    }
}

bool attachment_is_current(struct attachment *self, const slotshare *pinned) {
    if (pinned != NULL) {
        return self->state == SERVING;
    }

    /* The connection was opened without limits. That stays right until this host gets some. */
    lock();
    try_to_serve(self);
    const bool has_limits = self->had_limits;
    unlock();
    return !has_limits;
}

void attachment_retire(struct attachment *self) {
    lock();
    retire(self);
    unlock();
}

slotshare_queue *attachment_queue(struct attachment *self) {
    lock();
    if (self->queue == NULL) {
        (void)slotshare_queue_open(self->handle, &self->queue);
    }
    slotshare_queue *queue = self->queue;
    unlock();
    return queue;
}
