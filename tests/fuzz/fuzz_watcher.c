/* SPDX-License-Identifier: MIT */
/* What the Postfix adapter parses. Each input is tried as a request to the watcher, as a line of
 * `postqueue -j`, as a DNS answer, as a message of the queue manager or to the bounce service, and
 * as an SMTP dialogue in which '|' changes the side. */
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "tests/fuzz/input.h"
#include "tools/adapters/postfix/shim/bounce_service.h"
#include "tools/adapters/postfix/shim/dialogue.h"
#include "tools/adapters/postfix/shim/queue_manager.h"
#include "tools/adapters/postfix/shim/shim.h"
#include "tools/adapters/postfix/watcher/base/request.h"

static void check_id(const char *id) {
    must(strlen(id) < QUEUE_ID_BYTES && strpbrk(id, "-/. ") == NULL,
         "postqueue would get no queue ID");
}

static void as_request(const char *data, size_t size) {
    struct request request;
    char *packet = strndup(data, size);
    if (packet != NULL && request_parse(packet, &request)) {
        check_id(request.queue_id);
        must(request.host_count <= MX_HOSTS_MAX, "too many hosts");
        must(request.host_count > 0 || (request.verb != VERB_TURN && request.verb != VERB_CONNECT &&
                                        request.verb != VERB_BOUNCE),
             "no host");
        must(request.recipients > 0 || request.verb != VERB_SEND, "no recipient");
    }
    free(packet);
}

static void check_message(const struct listed_message *message) {
    check_id(message->queue_id);
    must(message->arrival >= 0 && message->arrival < INT64_MAX / 2, "a time that can overflow");
}

static void check_deferral(const struct deferral *deferral) {
    check_id(deferral->queue_id);
    must(deferral->queue_id[0] != '\0' && deferral->recipients > 0, "an empty deferral");
}

static void check_reply(const char *reply) {
    must(strlen(reply) < REPLY_BYTES, "a reply without an end");
}

/* The result must not depend on where the data is cut. */
static void as_dialogue(const char *data, size_t size) {
    struct dialogue whole = {0}, cut = {0};
    bool hears = true;
    for (const char *at = data, *end = data + size; at < end; hears = !hears) {
        const char *bar = memchr(at, '|', (size_t)(end - at));
        const size_t part = (size_t)((bar != NULL ? bar : end) - at);
        hears ? dialogue_on_read(&whole, at, part, check_reply)
              : dialogue_on_write(&whole, at, part);
        for (size_t i = 0; i < part; i++) {
            hears ? dialogue_on_read(&cut, at + i, 1, check_reply)
                  : dialogue_on_write(&cut, at + i, 1);
        }
        must(dialogue_recipients_to_count(&whole) == dialogue_recipients_to_count(&cut) &&
                 dialogue_is_idle(&whole) == dialogue_is_idle(&cut),
             "the cuts matter");
        must(whole.refused == cut.refused, "the cuts change what was refused");
        must(whole.refused <= whole.recipients, "more recipients were refused than named");
        at += part + (bar != NULL);
    }
}

static void as_queue_manager(const char *data, size_t size) {
    struct queue_manager whole = {0};
    queue_manager_on_read(&whole, 0, "flags", sizeof "flags");
    struct queue_manager cut = whole;
    queue_manager_on_read(&whole, 0, data, size);
    for (size_t i = 0; i < size; i++) {
        queue_manager_on_read(&cut, 0, data + i, 1);
    }
    must(whole.request.recipients == cut.request.recipients, "the cuts matter");
    static int file = -1;
    file = file < 0 ? memfd_create("report", 0) : file;
    must(lseek(file, 0, SEEK_SET) == 0, "no file");
    whole.fd = file;
    (void)queue_manager_write_without_status(&whole, file, data, size);
    (void)queue_manager_on_write(&whole, 0, data, size);
}

static void as_bounce(const char *data, size_t size) {
    static int file = -1;
    struct bounced bounced;
    if (bounce_service_parse(data, size, "a.example", &bounced)) {
        must(bounced.cause[0] != '\0' && strlen(bounced.cause) < REPLY_BYTES, "no cause");
    }

    file = file < 0 ? memfd_create("deferral", 0) : file;
    must(lseek(file, 0, SEEK_SET) == 0, "no file");
    const ssize_t written = bounce_service_write_with_reason(file, data, size, "a limit");
    must(written == 0 || written == (ssize_t)size, "Postfix would repeat a part of its request");
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct turn turn;
    as_request((const char *)data, size);
    request_parse_listing_line((const char *)data, size,
                               &(struct listing_handlers){check_message, check_deferral});
    as_dialogue((const char *)data, size);
    as_queue_manager((const char *)data, size);
    as_bounce((const char *)data, size);
    next_hop_reset();
    (void)next_hop_learn_dns_answer(data, (int)size, &turn);
    return 0;
}
