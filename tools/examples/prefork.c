/* SPDX-License-Identifier: MIT */
/*
 * A pre-forking SMTP sender under the limits of slotshare. Each worker process has one blocking
 * connection, and uses it for as many messages as it may.
 *
 * A worker asks slotshare before it connects, before MAIL FROM and before DATA. It shows slotshare
 * each reply, and the end of each connection. outbox.h stands in for the mail queue.
 *
 *     cc -o prefork prefork.c $(pkg-config --cflags --libs slotshare)
 *     ./prefork -w 8 -n 10 example.org localhost 2525
 */
#include <poll.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/wait.h>

#include <slotshare/smtp.h>

#include "outbox.h"

enum {
    SLOT_WAIT_MS = 10000, /* after that, a real worker would turn to other mail */
    REPLY_WAIT_S = 300,
    CLOSE_WAIT_S = 2,
};

struct worker {
    slotshare_smtp *smtp;
    struct outbox box;
    int socket;
    FILE *replies; /* reads the socket */
};

/* ---- the socket ---- */

static void set_timeout(int fd, int seconds) {
    const struct timeval timeout = {seconds, 0};
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
}

/* Return a connected socket, or -1. */
static int connect_to(const struct addrinfo *address) {
    const int fd = socket(address->ai_family, SOCK_STREAM, 0);
    if (fd < 0) {
        return -1;
    }

    /* If this process is killed, reset the connection, so that it does not outlive its slot. */
    const struct linger reset = {1, 0}; /* on, with a time of 0 */
    setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof reset);
    set_timeout(fd, REPLY_WAIT_S);

    if (connect(fd, address->ai_addr, address->ai_addrlen) != 0) {
        close(fd);
        return -1;
    }
    return fd;
}

/* Connect to the first of the host's addresses that accepts. */
static bool dial(struct worker *worker, const struct addrinfo *address) {
    for (worker->socket = -1; worker->socket < 0; address = address->ai_next) {
        if (address == NULL) {
            return false;
        }
        worker->socket = connect_to(address);
    }

    worker->replies = fdopen(worker->socket, "r");
    if (worker->replies == NULL) {
        close(worker->socket);
        return false;
    }
    return true;
}

/* Read a reply, and show it to slotshare. Return its code, or NO_REPLY if the connection is lost.
 */
static int read_reply(struct worker *worker) {
    char line[4096];
    do {
        if (fgets(line, sizeof line, worker->replies) == NULL || strlen(line) < CODE_DIGITS + 1) {
            return NO_REPLY;
        }
        slotshare_smtp_reply(worker->smtp, line, strlen(line));
    } while (line[CODE_DIGITS] == '-'); /* the reply has further lines */

    return (int)strtol(line, NULL, 10);
}

/* Send a command. Return the code of its reply, or NO_REPLY if the connection is lost. */
static int send_command(struct worker *worker, const char *command) {
    if (dprintf(worker->socket, "%s\r\n", command) < 0) {
        return NO_REPLY;
    }
    return read_reply(worker);
}

static void hang_up(struct worker *worker) {
    set_timeout(worker->socket, CLOSE_WAIT_S);
    send_command(worker, "QUIT");

    /* The receiver counts the connection until it has closed its side, so wait for that. */
    shutdown(worker->socket, SHUT_WR);
    (void)fgetc(worker->replies);
    (void)fclose(worker->replies);
}

/* ---- SMTP ---- */

static bool greet(struct worker *worker) {
    if (read_reply(worker) != REPLY_READY) {
        return false;
    }
    return send_command(worker, "EHLO " HELO_NAME) == REPLY_OK;
}

/* Send RCPT TO for each recipient. Return how many were accepted, or 0 if the connection is lost.
 */
static unsigned name_recipients(struct worker *worker) {
    struct outbox *box = &worker->box;
    unsigned accepted = 0;

    for (unsigned i = 0; i < box->mail.recipients; i++) {
        char command[512];
        snprintf(command, sizeof command, "RCPT TO:<%s.%u@%s>", box->id, box->batch[i].number,
                 box->mail.domain);

        box->batch[i].code = send_command(worker, command);
        if (box->batch[i].code == NO_REPLY) {
            return 0;
        }
        if (reply_class(box->batch[i].code) == CLASS_SUCCESS) {
            accepted++;
        }
    }
    return accepted;
}

/* Try one message. Return whether the connection can carry another. */
static bool send_message(struct worker *worker) {
    struct outbox *box = &worker->box;

    if (slotshare_smtp_mail(worker->smtp, outbox_next(box)) != 0) {
        outbox_hold(box, slotshare_smtp_why(worker->smtp));
        return false;
    }
    int code = send_command(worker, "MAIL FROM:<" RETURN_PATH ">");
    if (code != REPLY_OK) {
        outbox_settle(box, code);
        return false;
    }

    const unsigned accepted = name_recipients(worker);
    if (accepted == 0) {
        outbox_settle(box, NO_REPLY);
        return false;
    }

    if (slotshare_smtp_data(worker->smtp, accepted) != 0) {
        outbox_hold(box, slotshare_smtp_why(worker->smtp));
        return false;
    }
    code = send_command(worker, "DATA");
    if (code == REPLY_SEND_CONTENT) {
        code = send_command(worker, CONTENT ".");
    }

    outbox_settle(box, code);
    return code == REPLY_OK;
}

/* Greet the receiver, and send messages for as long as some are due and all succeed. */
static void converse(struct worker *worker) {
    bool is_usable = greet(worker);
    if (!is_usable) {
        outbox_settle(&worker->box, NO_REPLY);
    }

    while (is_usable && outbox_has_due_mail(&worker->box)) {
        is_usable = send_message(worker);
    }
}

static void run_connection(struct worker *worker) {
    struct outbox *box = &worker->box;

    if (slotshare_smtp_connect(worker->smtp, outbox_next(box), SLOT_WAIT_MS) != 0) {
        outbox_hold(box, slotshare_smtp_why(worker->smtp));
        return;
    }

    if (dial(worker, box->options->addresses)) {
        converse(worker);
        hang_up(worker);
    } else {
        outbox_settle(box, NO_REPLY);
    }
    slotshare_smtp_closed(worker->smtp);
}

/* ---- the processes ---- */

static void run_worker(slotshare_smtp *smtp, const struct options *options, unsigned number) {
    struct worker worker;
    worker.smtp = smtp;
    outbox_init(&worker.box, options, number);

    while (worker.box.messages > 0) {
        const long long pause_ms = worker.box.due_at - now_ms();
        if (pause_ms > 0) {
            poll(NULL, 0, (int)pause_ms);
        }
        run_connection(&worker);
    }
}

int main(int argc, char **argv) {
    struct options options;
    read_options(argc, argv, &options);
    signal(SIGPIPE, SIG_IGN);

    /* Before any chroot() or setuid(). Each child inherits a client of its own. */
    slotshare_smtp *smtp = slotshare_smtp_new(options.config);
    if (smtp == NULL) {
        perror("slotshare_smtp_new");
        return EX_OSERR;
    }

    int result = EX_OK;
    for (unsigned number = 0; number < options.workers; number++) {
        const pid_t child = fork();
        if (child == 0) {
            run_worker(smtp, &options, number);
            _exit(EX_OK);
        }
        if (child < 0) {
            perror("fork");
            result = EX_OSERR;
        }
    }

    for (int status; wait(&status) > 0;) {
        if (status != 0) {
            result = EX_SOFTWARE;
        }
    }

    slotshare_smtp_free(smtp);
    freeaddrinfo(options.addresses);
    return result;
}
