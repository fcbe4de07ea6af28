/* SPDX-License-Identifier: MIT */
/*
 * The two implementations of struct protocol. Each cuts a client's input into requests, passes them
 * to the layer that answers them, and knows how to end a client's wait for a slot.
 *
 * - Lines: a request ends with a newline. One that begins with "exim " is for Exim's part of the
 *   service, and any other is of the line protocol.
 * - Redis, for KumoMTA: a request is an array of strings in RESP, which hiredis parses.
 */
#include "tools/adapters/socket/protocols.h"

#include <hiredis.h>
#include <string.h>

#include "tools/adapters/exim/service/exim.h"
#include "tools/adapters/socket/kumomta/kumomta.h"
#include "tools/adapters/socket/line/line_protocol.h"

/* ---- lines ---- */

static bool is_request_of_exim(const struct client *client) {
    return strncmp(client->line, "exim ", strlen("exim ")) == 0;
}

void answer_line(struct service *service, struct client *client) {
    client->line_number = ++service->lines;
    if (is_request_of_exim(client)) {
        exim_answer(service, client, client->line + strlen("exim "));
    } else {
        dispatch_line_request(service, client);
    }
}

/* Answer a line whose end is lost. Only a receiver's reply may be cut, because any other word can
 * name a limit. Exim's requests are ours, and have answers of their own. */
static void answer_overlong_line(struct service *service, struct client *client) {
    if (is_request_of_exim(client) || strstr(client->line, " reply=") != NULL) {
        answer_line(service, client);
        return;
    }
    client_append(client, "error the request is longer than %d bytes\n", LINE_BYTES - 1);
}

/* Answer the next line. @return false: there is no complete one. */
static bool answer_next_line_request(struct service *service, struct client *client) {
    char *newline = memchr(client->in, '\n', client->in_length);
    if (client->in_length == 0) {
        return false;
    }
    const bool is_incomplete =
        newline == NULL && !client->ended && client->in_length < sizeof client->in;
    if (is_incomplete) {
        return false;
    }

    /* The last line may lack its newline. Ignore the rest of a line that is too long: it can be a
     * receiver's text, and is no request. */
    const size_t length = newline != NULL ? (size_t)(newline - client->in) : client->in_length;
    memcpy(client->line, client->in, length);
    client->line[length] = '\0';

    const size_t used = newline != NULL ? length + 1 : length;
    client->in_length -= used;
    memmove(client->in, client->in + used, client->in_length);

    const bool is_rest = client->skips_rest_of_line;
    client->skips_rest_of_line = newline == NULL;
    if (is_rest) {
        return true;
    }

    if (length == sizeof client->in) {
        answer_overlong_line(service, client);
    } else {
        answer_line(service, client);
    }
    return true;
}

static void cancel_line_wait(struct service *service, struct client *client) {
    if (client->waits && service->segment.queue != NULL) {
        (void)slotshare_queue_cancel(service->segment.queue, client);
    }
}

static void refuse_line_wait(struct service *service, struct client *client, int result) {
    cancel_line_wait(service, client);
    finish_waiting_request(service, client, result, (slotshare_slot){0});
}

const struct protocol line_protocol = {.answer_next = answer_next_line_request,
                                       .refuse_wait = refuse_line_wait,
                                       .forget = cancel_line_wait};

/* ---- Redis ---- */

/* Pass the client's input to the parser, unless that holds an overlong request already. */
static int feed_redis_reader(struct client *client) {
    const size_t unparsed = client->reader->len - client->reader->pos;
    int result = REDIS_ERR;

    if (unparsed <= LINE_BYTES) {
        result = redisReaderFeed(client->reader, client->in, client->in_length);
    }
    client->in_length = 0;
    return result;
}

/* Answer the next request in Redis's protocol. Ignore the rest if the client violates it. */
static bool answer_next_redis_request(struct service *service, struct client *client) {
    void *request = NULL; /* hiredis parses it as a reply, which has the same format */
    int result = redisReaderGetReply(client->reader, &request);

    if (result == REDIS_OK && request == NULL && client->in_length > 0) {
        result = feed_redis_reader(client);
        if (result == REDIS_OK) {
            result = redisReaderGetReply(client->reader, &request);
        }
    }
    if (result != REDIS_OK) {
        client->ended = true;
        client->in_length = 0;
        return false;
    }

    if (request != NULL) {
        redis_answer(service, client, request);
        freeReplyObject(request);
    }
    return request != NULL;
}

/* KumoMTA can give up a request, and then uses the connection for the next one. */
static bool interrupt_redis_wait(struct service *service, struct client *client) {
    if (client->in_length == 0 && client->reader->pos >= client->reader->len) {
        return false;
    }
    redis_cancel_pending_lease(service, client, /* impatient = */ true);
    return true;
}

static void forget_redis_client(struct service *service, struct client *client) {
    if (client->waits) {
        redis_cancel_pending_lease(service, client, /* impatient = */ false);
    }
    service->holdings->redis_clients--;
    redisReaderFree(client->reader);
}

const struct protocol redis_protocol = {.answer_next = answer_next_redis_request,
                                        .interrupt_wait = interrupt_redis_wait,
                                        .forget = forget_redis_client};
