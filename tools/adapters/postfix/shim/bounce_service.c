/* SPDX-License-Identifier: MIT */
/* Parse and change the requests of bounce_service.h. With '|' for a NUL, one looks like this:
 *
 *     nrequest|0|...|original_recipient|A|recipient|A|...|status|5.1.1|diag_type|smtp|
 *     diag_text|550 5.1.1 no such user|...|reason|host ... said: ...|| */
#include "tools/adapters/postfix/shim/bounce_service.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/uio.h>
#include <sys/un.h>

#include "base/macros.h"
#include "tools/adapters/postfix/lib/login_notes.h"

#define BOUNCE_SERVICE "private/bounce" /* relative to Postfix's queue directory */

bool bounce_service_has_address(const struct sockaddr *to, socklen_t length) {
    const size_t path_offset = offsetof(struct sockaddr_un, sun_path);
    if (to == NULL || length < path_offset + strlen(BOUNCE_SERVICE) || to->sa_family != AF_UNIX) {
        return false;
    }

    const struct sockaddr_un *address = (const struct sockaddr_un *)to;
    return strncmp(address->sun_path, BOUNCE_SERVICE, length - path_offset) == 0;
}

/* ---- attributes ---- */

struct request_text {
    const char *data;
    size_t size;
};

/* A part of a request, without its NUL. */
struct value {
    size_t offset, length; /* 0, 0: the attribute is missing */
};

static bool is_request(struct request_text request) {
    return request.size >= sizeof "nrequest" &&
           memcmp(request.data, "nrequest", sizeof "nrequest") == 0;
}

/* Senders and receivers choose some of the values, so a value is never taken for a name. */
static struct value find_value(struct request_text request, const char *name) {
    size_t name_at = 0;

    while (name_at < request.size) {
        const size_t value_at =
            name_at + strnlen(request.data + name_at, request.size - name_at) + 1;
        if (value_at >= request.size) {
            break;
        }

        const size_t length = strnlen(request.data + value_at, request.size - value_at);
        if (strcmp(request.data + name_at, name) == 0) {
            return (struct value){.offset = value_at, .length = length};
        }
        name_at = value_at + length + 1;
    }
    return (struct value){0};
}

static void copy_value(struct request_text request, const char *name, char out[REPLY_BYTES]) {
    const struct value value = find_value(request, name);
    const size_t length = MIN(value.length, (size_t)REPLY_BYTES - 1);

    memcpy(out, request.data + value.offset, length);
    out[length] = '\0';
}

/* ---- a bounce ---- */

static const char *domain_of(const char *address) {
    const char *at = strrchr(address, '@');
    return at != NULL ? at + 1 : "";
}

/* Postfix removes a final dot from a recipient, but not from its original. */
static bool is_same_domain(const char *original, const char *domain) {
    const size_t length = strlen(domain);
    if (strncasecmp(original, domain, length) != 0) {
        return false;
    }
    return original[length] == '\0' || strcmp(original + length, ".") == 0;
}

/* These are Postfix's own statuses for a name without an address, and for a null MX. */
static bool status_means_no_domain(const char *status) {
    return strcmp(status, "5.4.4") == 0 || strcmp(status, "5.1.0") == 0 ||
           strcmp(status, "5.1.10") == 0;
}

bool bounce_service_parse(const char *data, size_t size, const char *next_hop,
                          struct bounced *out) {
    const struct request_text request = {.data = data, .size = size};
    char original[REPLY_BYTES];
    char recipient[REPLY_BYTES];
    char status[REPLY_BYTES];
    if (!is_request(request)) {
        return false;
    }

    copy_value(request, "original_recipient", original);
    copy_value(request, "recipient", recipient);
    copy_value(request, "status", status);
    copy_value(request, "diag_text", out->cause);

    const char *domain = domain_of(recipient);
    out->recipient = login_notes_mark(0, recipient);
    out->is_alias = original[0] != '\0' && !is_same_domain(domain_of(original), domain);

    /* A relay without an address is the operator's mistake, and says nothing about a recipient. */
    const bool is_reply = out->cause[0] >= '0' && out->cause[0] <= '9';
    const bool is_direct = next_hop[0] == '\0' || is_same_domain(next_hop, domain);
    if (!is_reply) {
        const bool has_no_domain = is_direct && status_means_no_domain(status);
        (void)snprintf(out->cause, sizeof out->cause, "%s",
                       has_no_domain ? CAUSE_NO_DOMAIN : CAUSE_OTHER);
    }
    return status[0] == '5';
}

/* ---- a refused bounce ---- */

static struct iovec part_of(const char *data, size_t size) {
    /* NOLINTNEXTLINE(performance-no-int-to-ptr): writev() does not change it */
    return (struct iovec){.iov_base = (void *)(uintptr_t)data, .iov_len = size};
}

ssize_t bounce_service_write_with_reason(int fd, const char *data, size_t size,
                                         const char *reason) {
    static const char wrong[] = "bounce or trace service failure";
    const struct request_text request = {.data = data, .size = size};
    if (!is_request(request)) {
        return 0;
    }

    const struct value old = find_value(request, "reason");
    if (old.length != strlen(wrong) || memcmp(data + old.offset, wrong, old.length) != 0) {
        return 0;
    }

    /* The socket blocks, so a write is only partial if it has failed. */
    const size_t rest = old.offset + old.length;
    const struct iovec parts[] = {part_of(data, old.offset), part_of(reason, strlen(reason)),
                                  part_of(data + rest, size - rest)};
    const ssize_t sent = writev(fd, parts, ARRAY_SIZE(parts));
    return sent == (ssize_t)(size - old.length + strlen(reason)) ? (ssize_t)size : -1;
}
