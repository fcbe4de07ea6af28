/* SPDX-License-Identifier: MIT */
/* The lifetimes after which Postfix bounces mail.
 *
 * The watcher reads a changed main.cf within seconds, but the queue manager keeps its settings
 * until `postfix reload` replaces it. If the watcher trusted a longer lifetime before that, it
 * would defer the very mail that the operator wants to save, and the queue manager would bounce it.
 */
#include <errno.h>
#include <signal.h>
#include <string.h>

#include "base/macros.h"
#include "shm/util/text.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"
#include "tools/lib/children.h"

/* The running queue manager, and the lifetimes that it has read. A *notice* is a bounce. */
static struct queue_manager {
    pid_t pid; /* 0: none is known, so main.cf applies */
    int64_t lifetime_s, notice_lifetime_s;
} manager;

static bool is_one_of(const char *name, const char *const *names) {
    for (const char *const *wanted = names; *wanted != NULL; wanted++) {
        if (strcmp(name, *wanted) == 0) {
            return true;
        }
    }
    return false;
}

pid_t postfix_find_daemon(pid_t master, const char *const *names) {
    enum { CHILDREN_MAX = 32768, COMM_BYTES = 64 };
    static pid_t children[CHILDREN_MAX];
    char name[COMM_BYTES];
    size_t count = 0;

    (void)children_append_to_list(master, children, &count, CHILDREN_MAX);
    for (size_t i = 0; i < count; i++) {
        (void)read_proc_pid_file(children[i], "comm", name, sizeof name);
        name[strcspn(name, "\n")] = '\0';
        if (is_one_of(name, names)) {
            return children[i];
        }
    }
    return 0;
}

bool lifetimes_detect_qmgr_restart(pid_t master) {
    enum { EVERY_MS = 1000 };
    static const char *const names[] = {"qmgr", "oqmgr", NULL};
    static int64_t due_at;

    if (now < due_at) {
        return false;
    }
    due_at = now + EVERY_MS;

    const bool has_ended = manager.pid != 0 && kill(manager.pid, 0) != 0 && errno == ESRCH;
    if (manager.pid == 0 || has_ended) {
        /* A new queue manager can have read a main.cf that the watcher is still to load. */
        const pid_t pid = settings_have_changed() ? 0 : postfix_find_daemon(master, names);
        manager = (struct queue_manager){.pid = pid,
                                         .lifetime_s = settings->lifetime_s,
                                         .notice_lifetime_s = settings->notice_lifetime_s};
    }
    return has_ended;
}

int64_t lifetimes_of_mail_s(void) {
    if (manager.pid == 0) {
        return settings->lifetime_s;
    }
    return MIN(settings->lifetime_s, manager.lifetime_s);
}

int64_t lifetimes_of_bounces_s(void) {
    /* Postfix cuts the lifetime of bounces to that of other mail. */
    const int64_t configured = MIN(settings->notice_lifetime_s, lifetimes_of_mail_s());

    if (manager.pid == 0) {
        return configured;
    }
    return MIN(configured, manager.notice_lifetime_s);
}
