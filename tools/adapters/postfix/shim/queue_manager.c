/* SPDX-License-Identifier: MIT */
/* Read the delivery request that smtp(8) gets from the queue manager, and the report that it sends
 * back. Both are lists of attributes. Each name and each value ends with a NUL, shown here as '|',
 * and an empty name ends the list:
 *
 *     request:  flags|3|queue_name|active|...|recipient_count|2|...
 *     report:   status|4.4.1|diag_type|...
 *
 * Only the number of recipients and the status are needed. */
#include "tools/adapters/postfix/shim/queue_manager.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

#include "base/macros.h"

/* Does the data begin with this whole name, including its NUL? */
static bool begins_with_name(const char *data, size_t size, const char *name) {
    return size > strlen(name) && memcmp(data, name, strlen(name) + 1) == 0;
}

/* ---- the request ---- */

static void store_attribute_value(struct queue_manager *self) {
    self->state = REQUEST_IN_NAME;
    if (self->is_count) { /* nothing after it is needed */
        self->request.recipients = (unsigned)strtoul(self->word, NULL, 10);
        self->state = REQUEST_NONE;
    }
}

/* Handle the word that a NUL has just ended. Clients choose some of the values, so the state must
 * alternate, and a value must never be taken for a name. */
static void finish_attribute_name_or_value(struct queue_manager *self) {
    self->word[self->length] = '\0';
    self->length = 0;

    if (self->state == REQUEST_IN_VALUE) {
        store_attribute_value(self);
    } else if (self->word[0] == '\0') { /* the end of the list */
        self->state = REQUEST_NONE;
    } else {
        self->is_count = strcmp(self->word, "recipient_count") == 0;
        self->state = REQUEST_IN_VALUE;
    }
}

static bool is_reading_request(const struct queue_manager *self, int fd) {
    return fd == self->fd && self->state != REQUEST_NONE;
}

void queue_manager_on_read(struct queue_manager *self, int fd, const char *data, size_t size) {
    /* Each request begins with this name. */
    if (self->state == REQUEST_NONE && begins_with_name(data, size, "flags")) {
        *self = (struct queue_manager){.fd = fd, .state = REQUEST_IN_NAME};
    }

    for (size_t i = 0; is_reading_request(self, fd) && i < size; i++) {
        if (data[i] == '\0') {
            finish_attribute_name_or_value(self);
        } else if (self->length < sizeof self->word - 1) {
            self->word[self->length++] = data[i];
        }
    }
}

/* ---- the report ---- */

/* The report begins with the status of the destination, which is empty unless that has failed. */
enum outcome queue_manager_on_write(const struct queue_manager *self, int fd, const char *data,
                                    size_t size) {
    if (fd != self->fd || size <= sizeof "status" || !begins_with_name(data, size, "status")) {
        return OUTCOME_UNKNOWN;
    }
    return data[sizeof "status"] != '\0' ? OUTCOME_FAILED : OUTCOME_SERVED;
}

ssize_t queue_manager_write_without_status(const struct queue_manager *self, int fd,
                                           const char *data, size_t size) {
    static char status_name[] = "status"; /* not const, because struct iovec is not */
    if (queue_manager_on_write(self, fd, data, size) != OUTCOME_FAILED) {
        return 0;
    }

    /* Change the report only if the status is complete, and the expected name follows. */
    const size_t status_length = strnlen(data + sizeof status_name, size - sizeof status_name);
    const size_t status_end = sizeof status_name + status_length; /* the NUL that ends the status */
    if (status_end == size ||
        !begins_with_name(data + status_end + 1, size - status_end - 1, "diag_type")) {
        return 0;
    }

    /* Write the name, and then the rest from that NUL on, so that the status is empty. */
    /* NOLINTNEXTLINE(performance-no-int-to-ptr): writev() does not change it */
    void *after_status = (void *)(uintptr_t)(data + status_end);
    const struct iovec parts[] = {{status_name, sizeof status_name},
                                  {after_status, size - status_end}};
    const ssize_t sent = writev(fd, parts, ARRAY_SIZE(parts));
    if (sent < (ssize_t)sizeof status_name) {
        return sent;
    }

    /* For the caller, the omitted bytes were written, too. */
    return sent + (ssize_t)status_length;
}
