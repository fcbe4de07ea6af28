/* SPDX-License-Identifier: MIT */
#ifndef OUTBOX_H
#define OUTBOX_H
/*
 * A stand-in for the queue of your mail server, which prefork.c and epoll.c share. Each worker has
 * an outbox of numbered test messages, and tries the first until no recipient of it is left.
 */
#include <netdb.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <time.h>
#include <unistd.h>

#include <slotshare/smtp.h>

#define HELO_NAME "worker.example"
#define RETURN_PATH "bounces@worker.example"
#define CONTENT "Subject: Test\r\n\r\nHello.\r\n"

enum {
    WORKERS_MAX = 400,
    RECIPIENTS_MAX = 100,
    DEFERRAL_MS = 1000, /* a real queue waits for minutes */
};

/* Codes of SMTP replies. The first digit of a code is its class. */
enum {
    NO_REPLY = 0,
    REPLY_READY = 220,
    REPLY_OK = 250,
    REPLY_SEND_CONTENT = 354,
    REPLY_FIRST_FAILURE = 400,
};
enum { CODE_DIGITS = 3, CLASS_SUCCESS = 2, CLASS_PERMANENT_FAILURE = 5 };

static inline int reply_class(int code) {
    return code / 100;
}

/* ---- the command line ---- */

struct options {
    const char *config, *sender, *domain, *host;
    struct addrinfo *addresses; /* of the host */
    unsigned workers, messages, recipients;
};

static inline void exit_with_usage(void) {
    fputs("Send test messages under the limits of slotshare.\n\n"
          "Arguments: [OPTION]... DOMAIN HOST PORT\n"
          "  -w NUMBER  of workers, each with one connection (default: 4; at most 400)\n"
          "  -n NUMBER  of messages of each worker (default: 1)\n"
          "  -r NUMBER  of recipients of each message (default: 1; at most 100)\n"
          "  -s SENDER  whose limits apply\n"
          "  -c FILE    with the limits (default: this host's)\n",
          stderr);
    exit(EX_USAGE);
}

static inline unsigned read_number(const char *text, long max) {
    char *end;
    const long number = strtol(text, &end, 10);
    if (*end != '\0' || number < 1 || number > max) {
        exit_with_usage();
    }
    return (unsigned)number;
}

static inline struct addrinfo *resolve(const char *host, const char *port) {
    struct addrinfo hints;
    memset(&hints, 0, sizeof hints);
    hints.ai_socktype = SOCK_STREAM;

    struct addrinfo *addresses;
    const int error = getaddrinfo(host, port, &hints, &addresses);
    if (error != 0) {
        fprintf(stderr, "%s port %s: %s\n", host, port, gai_strerror(error));
        exit(EX_NOHOST);
    }
    return addresses;
}

static inline void read_options(int argc, char **argv, struct options *options) {
    memset(options, 0, sizeof *options);
    options->workers = 4;
    options->messages = 1;
    options->recipients = 1;

    for (int letter; (letter = getopt(argc, argv, "w:n:r:s:c:")) != -1;) {
        switch (letter) {
        case 'w':
            options->workers = read_number(optarg, WORKERS_MAX);
            break;
        case 'n':
            options->messages = read_number(optarg, 1000000);
            break;
        case 'r':
            options->recipients = read_number(optarg, RECIPIENTS_MAX);
            break;
        case 's':
            options->sender = optarg;
            break;
        case 'c':
            options->config = optarg;
            break;
        default:
            exit_with_usage();
        }
    }
    if (argc - optind != 3) {
        exit_with_usage();
    }

    options->domain = argv[optind];
    options->host = argv[optind + 1];
    options->addresses = resolve(options->host, argv[optind + 2]);
}

/* ---- the queue ---- */

struct outbox {
    const struct options *options;
    unsigned worker;             /* the number of its worker */
    unsigned messages;           /* how many are left */
    long long queued_at, due_at; /* on now_ms() */

    /* The first message. */
    char id[40];
    bool is_done[RECIPIENTS_MAX]; /* for each recipient: it is delivered or bounced */
    unsigned batch_max;           /* recipients in one attempt */

    /* Its present attempt. */
    struct slotshare_mail mail;
    struct {
        unsigned number; /* the index of the recipient in `is_done` */
        int code;        /* of the reply to its RCPT, or NO_REPLY */
    } batch[RECIPIENTS_MAX];
};

static inline long long now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000LL + now.tv_nsec / 1000000;
}

static inline void outbox_init(struct outbox *box, const struct options *options, unsigned worker) {
    memset(box, 0, sizeof *box);
    box->options = options;
    box->worker = worker;
    box->messages = options->messages;
    box->queued_at = now_ms();
    box->batch_max = options->recipients;
}

static inline bool outbox_has_due_mail(const struct outbox *box) {
    return box->messages > 0 && box->due_at <= now_ms();
}

/* Prepare the next attempt, and describe it for slotshare. */
static inline const struct slotshare_mail *outbox_next(struct outbox *box) {
    snprintf(box->id, sizeof box->id, "%d.%u.%u", (int)getpid(), box->worker, box->messages);

    struct slotshare_mail mail = SLOTSHARE_MAIL_INIT;
    mail.domain = box->options->domain;
    mail.host = box->options->host;
    mail.sender = box->options->sender;
    mail.queue_id = box->id;
    mail.age_s = (uint64_t)(now_ms() - box->queued_at) / 1000;

    for (unsigned i = 0; i < box->options->recipients; i++) {
        if (!box->is_done[i] && mail.recipients < box->batch_max) {
            box->batch[mail.recipients].number = i;
            box->batch[mail.recipients].code = NO_REPLY;
            mail.recipients++;
        }
    }

    box->mail = mail;
    return &box->mail;
}

/* A limit holds the mail. That is no failure of the receiver, so it counts as no attempt. */
static inline void outbox_hold(struct outbox *box, const struct slotshare_hold *why) {
    fprintf(stderr, "%s: held: %s\n", box->id, why->reason);

    box->due_at = now_ms() + why->retry_ms;
    if (why->max_recipients > 0) {
        box->batch_max = why->max_recipients;
    }
}

/* End the attempt with the code of its last reply, or NO_REPLY if there is none for the whole
 * message. A recipient whose RCPT was refused keeps the code of that reply. */
static inline void outbox_settle(struct outbox *box, int code) {
    for (unsigned i = 0; i < box->mail.recipients; i++) {
        const int verdict = box->batch[i].code >= REPLY_FIRST_FAILURE ? box->batch[i].code : code;
        const char *fate = "deferred";
        if (reply_class(verdict) == CLASS_SUCCESS ||
            reply_class(verdict) == CLASS_PERMANENT_FAILURE) {
            fate = reply_class(verdict) == CLASS_SUCCESS ? "sent" : "bounced";
            box->is_done[box->batch[i].number] = true;
        } else {
            box->due_at = now_ms() + DEFERRAL_MS;
        }
        fprintf(stderr, "%s.%u: %s\n", box->id, box->batch[i].number, fate);
    }

    /* Go on to the next message if no recipient is left. */
    for (unsigned i = 0; i < box->options->recipients; i++) {
        if (!box->is_done[i]) {
            return;
        }
    }
    memset(box->is_done, 0, sizeof box->is_done);
    box->messages--;
}

#endif
