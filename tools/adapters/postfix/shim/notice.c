/* SPDX-License-Identifier: MIT */
/* The shim's part in bounce(8), which makes Postfix's *notices*: bounces, warnings of delay and
 * reports of success. For each, it opens the queue file of the mail that the notice is about, and
 * then connects to cleanup(8).
 *
 * - The shim notes that mail's sender, so that a pause can hold the notice (lib/sender.h).
 * - As the service "defer", bounce(8) returns expired mail, and warns of delays. If the sender is
 *   paused, the shim renews the mail's lifetime (lib/lifetime.h), and fails the connection. The
 *   queue manager then keeps the mail. This is for mail that smtp(8) has not renewed in time, such
 *   as that for a suspended destination.
 *
 * No notice waits for a watcher to start. Without one, it is made as without slotshare. */
#include <stdlib.h>
#include <string.h>
#include <sys/un.h>

#include "tools/adapters/postfix/lib/lifetime.h"
#include "tools/adapters/postfix/lib/login_notes.h"
#include "tools/adapters/postfix/lib/sender.h"
#include "tools/adapters/postfix/shim/shim.h"

#define DEFER_SERVICE "defer"
#define PUBLIC_SERVICES "public/" /* cleanup(8) is one of them, under any name */

static const char *service; /* its name in master.cf; NULL: this is not bounce(8) */
static bool withholds_notice;

void notice_init(const char *name) {
    service = name;
}

/* @return true: the sender is paused */
static bool renew_lifetime_if_paused(int fd, const char *queue_id,
                                     const struct postfix_sender *sender) {
    const bool has_own_address = strcmp(sender->envelope, sender->name) != 0;
    char age_s[REASON_BYTES];
    if (!watcher_reconnect_if_running()) {
        return false;
    }

    (void)watcher_send_request(NO_ATTACHMENT, "job %d %s %s 0 0 0 %s%s%s", PROTOCOL_VERSION,
                               service, queue_id, sender->name,
                               has_own_address ? ADDRESS_FIELD : "",
                               has_own_address ? sender->envelope : "");
    const bool is_paused = watcher_ask("paused", age_s) == VERDICT_PAUSED;
    (void)watcher_send_request(NO_ATTACHMENT, "done");

    if (is_paused) {
        lifetime_renew(fd, (int32_t)strtol(age_s, NULL, 10));
    }
    return is_paused;
}

/* cleanup(8) can bounce local mail while it is still in INCOMING. */
void notice_on_file_open(int fd, const char *path) {
    if (service == NULL || (strncmp(path, ACTIVE, strlen(ACTIVE)) != 0 &&
                            strncmp(path, INCOMING, strlen(INCOMING)) != 0)) {
        return;
    }

    const char *queue_id = strrchr(path, '/') + 1;
    const struct postfix_sender sender = delivery_find_sender(fd, path);
    login_notes_put(postfix_mark_for_notices(queue_id), sender.name);

    withholds_notice = strcmp(service, DEFER_SERVICE) == 0 && sender.name[0] != '\0' &&
                       renew_lifetime_if_paused(fd, queue_id, &sender);
}

bool notice_must_not_be_made(int fd, const struct sockaddr *to, socklen_t length) {
    const size_t path_offset = offsetof(struct sockaddr_un, sun_path);
    if (!withholds_notice || to == NULL || length < path_offset + strlen(PUBLIC_SERVICES) ||
        to->sa_family != AF_UNIX) {
        return false;
    }

    /* postlogd(8) is public, too, but takes datagrams. */
    const char *path = ((const struct sockaddr_un *)to)->sun_path;
    int type = 0;
    (void)getsockopt(fd, SOL_SOCKET, SO_TYPE, &type, &(socklen_t){sizeof type});
    return type == SOCK_STREAM && strncmp(path, PUBLIC_SERVICES, strlen(PUBLIC_SERVICES)) == 0;
}

char *notice_refusal_reason(void) {
    static char reason[] = DEFERRAL_MARK "the sender is paused, so its mail stays in the queue";
    return withholds_notice ? reason : NULL;
}
