/* SPDX-License-Identifier: MIT */
/* All calls of <slotshare/smtp.h> for a connection with one message. */
#include <stdlib.h>
#include <string.h>

#include <slotshare/smtp.h>

#include "tests/bench/parts/bench.h"

struct state {
    slotshare_smtp *smtp;
    struct slotshare_mail mail;
};

static void *start(struct bench *bench, const struct subject *subject, unsigned worker) {
    (void)worker;
    struct state *state = malloc(sizeof *state);
    if (state == NULL) {
        (void)bench_fail(bench, "no memory");
        return NULL;
    }

    char config[BENCH_PATH_MAX + 80];
    (void)snprintf(config, sizeof config, "%s/%s.conf", bench->directory, subject->segment);
    (void)setenv("SLOTSHARE_DIR", bench->directory, 1);
    state->smtp = slotshare_smtp_new(config);
    state->mail =
        (struct slotshare_mail){.size = sizeof state->mail, .host = subject->host, .recipients = 1};
    return state;
}

static void stop(void *state) {
    struct state *self = state;
    slotshare_smtp_free(self->smtp);
    free(self);
}

static void hear(slotshare_smtp *smtp, const char *replies) {
    slotshare_smtp_reply(smtp, replies, strlen(replies));
}

static int run(void *state, uint32_t times) {
    const struct state *self = state;
    int result = 0;
    for (uint32_t i = 0; result == 0 && i < times; i++) {
        result = slotshare_smtp_connect(self->smtp, &self->mail, 0);
        if (result == 0) {
            hear(self->smtp, "220 mx ESMTP\r\n250 mx\r\n");
            result = slotshare_smtp_mail(self->smtp, &self->mail);
        }
        if (result == 0) {
            hear(self->smtp, "250 Ok\r\n250 Ok\r\n");
            result = slotshare_smtp_data(self->smtp, 1);
        }
        hear(self->smtp, "354 Go on\r\n250 Queued\r\n221 Bye\r\n");
        slotshare_smtp_closed(self->smtp);
    }
    return result;
}

const struct subject subject_delivery = {
    .name = "slotshare, a delivery", .start = start, .run = run, .stop = stop, .batch = 100};
