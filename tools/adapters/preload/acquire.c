/* SPDX-License-Identifier: MIT */
/* The preloaded library's calls of libslotshare: acquire a slot for a connection, and release it.
 *
 * Two things make that harder than in a program that was written for slotshare:
 *
 * - The program may call chroot(), and so lose its path to the segment. For that case, the
 *   original root directory is kept open, and becomes the working directory during each call.
 * - The program may be unable to wait in connect(). An event loop never waits. Any other thread
 *   waits only while the other connections of its process make progress. */
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "tools/adapters/preload/preload.h"

/* ---- calls of the library ---- */

static int original_root_fd = -1; /* the root directory before any chroot() */
static atomic_bool is_confined;   /* the program has called chroot() */
_Thread_local bool must_not_chdir;

/* Call the library where it can find its files. A daemon that changes its root directory has no
 * path to files outside, but a working directory outside still reaches them. */
static int call_outside_chroot(struct call *call, int (*function)(struct call *)) {
    int working_directory = -1;
    if (atomic_load(&is_confined) && !must_not_chdir) {
        working_directory = open(".", O_PATH | O_DIRECTORY | O_CLOEXEC);
    }

    /* Change the directory only if it can be restored. */
    bool has_moved = false;
    if (working_directory >= 0 && fchdir(working_directory) == 0) {
        has_moved = fchdir(original_root_fd) == 0;
    }

    call->place = &settings.place;
    const int result = safe_call(call, function);
    const int saved_errno = errno;

    if (has_moved && fchdir(working_directory) != 0) {
        log_line("cannot return to the working directory");
    }
    (void)close(working_directory);
    errno = saved_errno;
    return result;
}

/* Open the segment, because this process may be unable to find it later. Any call does that, and
 * safe_call() then keeps the handle. */
static void open_segment_early(void) {
    struct call call = {0};
    (void)call_outside_chroot(&call, call_explain);
}

void segment_open_at_start(void) {
    const int fd = open("/", O_PATH | O_DIRECTORY | O_CLOEXEC);
    original_root_fd = fcntl(fd, F_DUPFD_CLOEXEC, KEPT_DESCRIPTOR_MIN);
    (void)close(fd);
    open_segment_early();
}

void segment_prepare_for_chroot(void) {
    if (!atomic_exchange(&is_confined, true)) {
        /* Drop the leading '/', so that the paths are relative to the earlier root directory. */
        settings.place.directory++;

        /* `config` can be NULL, and must then stay NULL. */
        const size_t config_prefix_length = settings.place.config != NULL ? 1 : 0;
        settings.place.config += config_prefix_length;
    }

    if (fcntl(original_root_fd, F_GETFD) >= 0) { /* the program has not closed it */
        safe_call_close();
        open_segment_early();
    }
}

/* ---- problems ---- */

/* Write to `out` why the limits could not be checked, and log that unless another process of this
 * user and binding has done so. If the failure outlasts that process, a later one logs it again. */
static void describe_and_log_failure(const char *reason, int result, char out[REASON_BYTES]) {
    char line[REASON_BYTES + TEXT_BYTES];

    /* After chroot(), a path at the beginning of the reason lacks its leading '/'. The first word
     * is a path if it has a '/' before any ':' or blank. */
    const bool is_relative = reason[0] != '/' && strcspn(reason, "/") < strcspn(reason, ": ");
    (void)snprintf(out, REASON_BYTES, "%s%s", is_relative ? "/" : "", reason);

    if (claim_right_to_log("trouble")) {
        (void)snprintf(line, sizeof line, "%s; until this is fixed, mail is %s", out,
                       describe_effect_on_mail(result, settings.hold_if_missing != 0));
        log_line(line);
    }
}

/* Is a connection or message allowed after this result? */
static bool result_allows_mail(int result) {
    if (slotshare_must_hold(result)) {
        return false;
    }
    return result != SLOTSHARE_ENOSEGMENT || !settings.hold_if_missing;
}

/* ---- waiting ---- */

/* An event loop must not wait in connect(), because it has other work meanwhile. */
static bool caller_may_block(void) {
    return settings.wait_ms > 0 && !in_event_loop;
}

static int acquire_with_timeout(struct call *call, int wait_ms) {
    call->wait_ms = wait_ms;
    call->until = -1; /* no descriptor ends the wait early */
    return call_outside_chroot(call, call_acquire);
}

/* Find a limit that will give no slot within the longest wait. If there is one, store it in
 * call->why as the reason of the refusal. @return false: waiting can succeed */
static bool find_futile_limit(struct call *call) {
    struct call explanation = {.connection = call->connection};
    (void)call_outside_chroot(&explanation, call_explain);

    const struct bound *futile = limits_find_futile(&explanation.limits, settings.wait_ms);
    if (futile != NULL) {
        call->why.counter[0] = explanation.why.counter[futile->index];
    }
    return futile != NULL;
}

/* Wait for a slot, but give up if another connection of this process stalls. The connections that
 * have the slots may need this thread, or a lock that it holds. Then they cannot end while the
 * thread waits, so no slot becomes free.
 * @param is_stalled  set to whether that has happened */
static int acquire_unless_self_deadlocked(struct call *call, bool *is_stalled) {
    enum { CHECK_EVERY_MS = STALL_MS / 2 };
    int left_ms = (int)settings.wait_ms;
    int result = SLOTSHARE_FULL;

    while (result == SLOTSHARE_FULL && left_ms > 0) {
        const bool has_no_slots = connections_count_with_slots(is_stalled) == 0;
        if (*is_stalled) {
            break;
        }

        /* While this process has other connections, wait in parts, and look at those in between. */
        int part_ms = left_ms;
        if (!has_no_slots && left_ms >= CHECK_EVERY_MS) {
            part_ms = CHECK_EVERY_MS;
        }
        result = acquire_with_timeout(call, part_ms);
        left_ms -= part_ms;
    }
    return result;
}

/* With SLOTSHARE_EBUSY, the old segment is still in use. With SLOTSHARE_EGONE, it has been removed,
 * and the new one is not there yet. */
static bool segment_is_being_replaced(int result) {
    return result == SLOTSHARE_EBUSY || result == SLOTSHARE_EGONE;
}

/* After an upgrade, wait until the processes of the earlier version have ended, and the bridge has
 * replaced the segment. This takes seconds, while deferred mail is tried again after minutes.
 * @param result  of the attempt that has failed
 * @return the result of the last attempt to acquire a slot */
static int wait_for_new_segment(struct call *call, int result) {
    enum {
        PAUSE_MS = 500,
        BRIDGE_MS = 10000 /* the longest wait once the old segment is gone */
    };
    char reason[REASON_BYTES];
    describe_and_log_failure(call->reason, result, reason);

    int left_ms = (int)settings.wait_ms;
    while (segment_is_being_replaced(result) && left_ms > 0) {
        (void)poll(NULL, 0, PAUSE_MS);
        if (result == SLOTSHARE_EGONE && left_ms > BRIDGE_MS) {
            left_ms = BRIDGE_MS;
        }
        left_ms -= PAUSE_MS;
        result = acquire_with_timeout(call, /* wait_ms = */ 0);
    }
    return result;
}

/* ---- slots ---- */

static struct slotshare_connection connection_names(const struct connection *connection) {
    const struct names *names = &connection->names;
    return (struct slotshare_connection){settings.binding, names->domain, names->host};
}

/* Limits for names cannot apply to a host that the program knows only by its address. Log that
 * once, unless the address has its own section. */
static void warn_if_host_has_no_name(const struct connection *connection) {
    const char *host = connection->names.host;
    struct in6_addr address;
    char text[REASON_BYTES];

    const bool is_address =
        inet_pton(AF_INET, host, &address) == 1 || inet_pton(AF_INET6, host, &address) == 1;
    if (!is_address || strcmp(host, "127.0.0.1") == 0 || strcmp(host, "::1") == 0) {
        return;
    }

    struct call call = {.connection = connection_names(connection)};
    if (call_outside_chroot(&call, call_explain_detail) != SLOTSHARE_OK || call.names_host) {
        return;
    }

    if (claim_right_to_log("address")) {
        (void)snprintf(text, sizeof text,
                       "%s connects to %s without looking up a name, so no limit for a name "
                       "applies: give the program the name of that host, or add [host \"%s\"]",
                       settings.program, host, host);
        log_line(text);
    }
}

/* A process in a chroot has not seen the lookups for this connection, so its limits are unknown.
 * @return SLOTSHARE_ENAME, unless the library has another error, such as a missing segment */
static int fail_for_unknown_names(struct call *call, const struct connection *connection) {
    const int result = call_outside_chroot(call, call_explain);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    (void)snprintf(call->reason, sizeof call->reason,
                   "%s looks up names in another process, so slotshare cannot know the "
                   "limits of %s: use another way to take slots, see docs/mta/other-programs.md",
                   settings.program, connection->names.host);
    return SLOTSHARE_ENAME;
}

static void describe_full_limit(const struct slotshare_limit *limit, const char *host,
                                char why[REASON_BYTES]) {
    char when[TEXT_BYTES] = "later";

    /* Only a rate limit has a window, and so can know when it has room again. */
    if (limit->seconds != 0 && limit->retry_ms != UINT64_MAX) {
        const uint64_t retry_s = (limit->retry_ms + 999) / 1000;
        (void)snprintf(when, sizeof when, "in %" PRIu64 " s", retry_s);
    }

    (void)snprintf(why, REASON_BYTES, "no slot for %s is free, try again %s", host, when);
}

bool segment_acquire_slot(struct connection *connection, bool has_names, char why[REASON_BYTES]) {
    struct call call = {.connection = connection_names(connection)};

    int result;
    if (has_names || !atomic_load(&is_confined)) {
        result = acquire_with_timeout(&call, /* wait_ms = */ 0);
    } else {
        result = fail_for_unknown_names(&call, connection);
    }

    if (caller_may_block() && segment_is_being_replaced(result)) {
        result = wait_for_new_segment(&call, result);
    }
    if (caller_may_block() && result == SLOTSHARE_FULL && !find_futile_limit(&call)) {
        result = acquire_unless_self_deadlocked(&call, &connection->has_stalled_others);
    }

    if (result == SLOTSHARE_OK) {
        connection->held = call.held;
        open_segment_early(); /* the thread that releases the slot may be unable to */
        warn_if_host_has_no_name(connection);
    } else if (result == SLOTSHARE_FULL) {
        describe_full_limit(&call.why.counter[0], connection->names.host, why);
    } else {
        describe_and_log_failure(call.reason, result, why);
    }
    return result_allows_mail(result);
}

void segment_publish_limited_port(uint16_t port) {
    struct call call = {.port = port};
    (void)call_outside_chroot(&call, call_publish_limited_port);
}

void segment_release_slot(const struct connection *connection) {
    struct call call = {.held = connection->held};
    (void)call_outside_chroot(&call, call_release);
    (void)close(call.held.keep);
}

void segment_report_smtp_reply(const struct connection *connection, const char *reply) {
    struct call call = {.held = connection->held, .reply = reply};
    (void)call_outside_chroot(&call, call_report_smtp_reply);
}

bool connection_is_limited(const struct connection *connection) {
    struct call call = {.connection = connection_names(connection)};
    return call_outside_chroot(&call, call_explain) != SLOTSHARE_OK ||
           limits_any_applies(&call.why);
}
