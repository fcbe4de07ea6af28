/* SPDX-License-Identifier: MIT */
/*
 * Keep a refusal from bouncing or delaying mail, by giving it a retry rule of one second.
 *
 * The pattern of that rule is an address list, which Exim requests from the service. It names the
 * hosts and domains that have had no slot in one delivery, and the hosts with an excused error
 * (host_errors.c). For example, "*@mx.example.com : " matches one host, and "*" matches everything.
 *
 * Exim's parent process picks retry rules after it has dropped its groups (deliver.c:7286 of
 * Exim 4.96), so it cannot reach the service's socket. A second socket is open to all users. The
 * service reads nothing there, and answers each process only about its own delivery. For
 * /run/slotshare/socket, the second one is /run/slotshare-open/socket.
 */
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "tools/adapters/exim/service/delivery.h"

enum { PATTERN_BYTES = 16 * LINE_BYTES }; /* a longer pattern is replaced by "*" */

/* A host or domain in the list of a parent. */
struct name {
    struct name *next;
    enum name_kind kind;
    char text[HOST_BYTES];
};

bool parent_has_name(const struct parent *parent, enum name_kind kind, const char *text) {
    for (const struct name *name = parent->names; name != NULL; name = name->next) {
        if (name->kind == kind && strcmp(name->text, empty_if_null(text)) == 0) {
            return true;
        }
    }
    return false;
}

void parent_record_name(struct parent *parent, enum name_kind kind, const char *text) {
    if (parent == NULL || parent_has_name(parent, kind, text)) {
        return;
    }

    struct name *name = malloc(sizeof *name);
    if (name == NULL) {
        parent->is_incomplete = true;
        return;
    }

    *name = (struct name){.next = parent->names, .kind = kind};
    (void)snprintf(name->text, sizeof name->text, "%s", empty_if_null(text));
    parent->names = name;
}

void parent_free_names(struct parent *parent) {
    while (parent->names != NULL) {
        struct name *name = parent->names;
        parent->names = name->next;
        free(name);
    }
}

/* ---- the pattern ---- */

/* Can this name stand in the pattern as it is? An IP address cannot, because each version of Exim
 * spells such a host in another way. */
static bool is_plain_name(const char *text) {
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";
    if (text[strspn(text, plain)] != '\0') {
        return false;
    }

    const bool is_ip_address = text[strspn(text, "0123456789.")] == '\0';
    return !is_ip_address;
}

/* Write the items of the address list for a parent's names, each followed by a separator.
 * @return false: the list is incomplete, so the pattern must match everything */
static bool write_retry_rule_pattern(const struct parent *parent, FILE *out) {
    for (const struct name *name = parent->names; name != NULL; name = name->next) {
        /* Exim picks a rule by the name of a host, and so for all its addresses. */
        const bool is_of_host_error = name->kind == EXCUSED_HOST || name->kind == UNEXCUSED_HOST;
        if (name->kind == FAILED_HOST ||
            (is_of_host_error && parent_has_name(parent, UNEXCUSED_HOST, name->text))) {
            continue;
        }

        if (name->kind == POSTPONED_HOST) {
            /* If this host has deferred the content of another batch, the next delivery of this
             * message would skip the host (retry.c:244). */
            if (is_plain_name(name->text) && !parent_has_name(parent, FAILED_HOST, name->text)) {
                (void)fprintf(out, "*@%s : ", name->text);
            }
        } else if (!is_plain_name(name->text)) {
            return false;
        } else if (name->kind == REFUSED_HOST || name->kind == EXCUSED_HOST) {
            (void)fprintf(out, "*@%s : ", name->text);
        } else {
            /* Match each recipient in the domain, but no key of a host, which begins with "*@".
             * The second item is for an unusual recipient, whose key is "<SENDER>". */
            (void)fprintf(out, "^(?![*]@).*@%s$ : ^([*]@)?< : ", name->text);
        }
    }
    return parent->message != 0 && !parent->is_incomplete;
}

/* ---- the socket ---- */

void exim_answer_retry_rule_query(struct service *service) {
    struct ucred peer;
    socklen_t size = sizeof peer;
    char text[PATTERN_BYTES];
    long length = -1; /* of the pattern; -1: there is none */

    const int fd = accept4(service->listen_open, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
    if (fd < 0) {
        return;
    }

    const bool is_known = getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &size) == 0;
    const struct exim_process *process = is_known ? exim_find_process(service, peer.pid) : NULL;
    FILE *out = process != NULL ? fmemopen(text, sizeof text, "w") : NULL;
    if (out != NULL) {
        const bool is_complete = write_retry_rule_pattern(&process->parent, out);
        if (is_complete && fflush(out) == 0) {
            length = ftell(out);
        }
        (void)fclose(out);
    }

    /* If in doubt, let the rule match everything: an early retry is better than a bounce. */
    const bool fits = length >= 0 && length < (long)sizeof text - 1;
    if (fits) {
        (void)send(fd, text, (size_t)length, MSG_NOSIGNAL);
    } else {
        (void)send(fd, "*", 1, MSG_NOSIGNAL);
    }
    (void)close(fd);
}

/* Only hosts with Exim need this socket, so the first delivery opens it. */
void retry_rule_listen(struct service *service) {
    enum { RETRY_MS = 10000, DIRECTORY_MODE = 0755, SOCKET_MODE = 0666 };
    static int64_t retry_at;
    char path[PATH_MAX];
    /* The last component of the main socket's path, with its slash. */
    const char *file = service->socket != NULL ? strrchr(service->socket, '/') : NULL;
    if (service->listen_open >= 0 || file == NULL || service_clock() < retry_at) {
        return;
    }
    retry_at = service_clock() + RETRY_MS;

    const int directory_length = (int)(file - service->socket);
    (void)snprintf(path, sizeof path, "%.*s-open", directory_length, service->socket);
    if (mkdir(path, DIRECTORY_MODE) == 0) {
        (void)chmod(path, DIRECTORY_MODE);
    }

    (void)snprintf(path, sizeof path, "%.*s-open%s", directory_length, service->socket, file);
    (void)unlink(path); /* it is ours, because we have the main socket */
    if (!service_listen(service, path, SOCKET_MODE, &service->listen_open)) {
        (void)close(service->listen_open);
        service->listen_open = -1;
        service_warn("Exim cannot ask for its retry rule, so real failures never bounce: run "
                     "'slotshare exim check'");
    }
}
