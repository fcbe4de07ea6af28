/* SPDX-License-Identifier: MIT */
/*
 * An event-driven SMTP sender under the limits of slotshare. One loop runs all workers. Each is a
 * state machine with two descriptors: its socket, and the one by which slotshare wakes it.
 *
 * A worker asks slotshare before it connects, before MAIL FROM and before DATA. After the answer
 * SLOTSHARE_AGAIN, it waits for its descriptor, and then repeats the same call. It shows slotshare
 * each reply, and the end of each connection. outbox.h stands in for the mail queue.
 *
 *     cc -o epoll epoll.c $(pkg-config --cflags --libs slotshare)
 *     ./epoll -w 200 -n 10 example.org localhost 2525
 */
#include <errno.h>
#include <signal.h>
#include <sys/epoll.h>
#include <sys/socket.h>

#include <slotshare/smtp.h>

#include "outbox.h"

enum { SLOT_WAIT_MS = 10000, REPLY_WAIT_MS = 300000, CLOSE_WAIT_MS = 2000 };

enum state {
    RESTING, /* until its mail is due */

    /* The worker waits for slotshare to allow this step. */
    ASKED_CONNECT,
    ASKED_MAIL,
    ASKED_DATA,

    /* The worker waits for the receiver to answer this step. */
    DIALED,
    SENT_EHLO,
    SENT_MAIL,
    SENT_RCPT,
    SENT_DATA,
    SENT_CONTENT,
    SENT_QUIT,
};

struct worker {
    slotshare_smtp *smtp;
    struct outbox box;
    enum state state;
    long long deadline; /* when the state times out, on now_ms() */

    const struct addrinfo *address; /* the one to connect to; NULL: the host's first */
    int socket;                     /* -1: none */
    unsigned answered; /* the recipients of the present message whose RCPT has a reply */
    unsigned accepted; /* how many of those the receiver has accepted */
    size_t buffered;   /* the bytes in `input` */
    char input[4096];  /* what the receiver has sent, from the start of an unhandled line */
};

static int epoll_fd;

static void enter_state(struct worker *worker, enum state state) {
    worker->state = state;
    if (state == RESTING) {
        worker->deadline = worker->box.due_at;
    } else if (state == SENT_QUIT) {
        worker->deadline = now_ms() + CLOSE_WAIT_MS;
    } else {
        worker->deadline = now_ms() + REPLY_WAIT_MS;
    }
}

static bool watch_descriptor(struct worker *worker, int fd) {
    struct epoll_event event;
    event.events = EPOLLIN;
    event.data.ptr = worker;
    return epoll_ctl(epoll_fd, EPOLL_CTL_ADD, fd, &event) == 0;
}

/* ---- the socket ---- */

/* Begin to connect. Return false if that has failed at once. */
static bool dial(struct worker *worker) {
    if (worker->address == NULL) {
        worker->address = worker->box.options->addresses;
    }
    const struct addrinfo *address = worker->address;
    enter_state(worker, DIALED);

    worker->socket = socket(address->ai_family, SOCK_STREAM | SOCK_NONBLOCK, 0);
    if (worker->socket < 0) {
        return false;
    }

    /* If this process is killed, reset the connection, so that it does not outlive its slot. */
    const struct linger reset = {1, 0}; /* on, with a time of 0 */
    setsockopt(worker->socket, SOL_SOCKET, SO_LINGER, &reset, sizeof reset);

    if (connect(worker->socket, address->ai_addr, address->ai_addrlen) != 0 &&
        errno != EINPROGRESS) {
        return false;
    }
    return watch_descriptor(worker, worker->socket);
}

/* Every connection ends here, whatever has happened to it. */
static void disconnect(struct worker *worker) {
    if (worker->socket >= 0) {
        close(worker->socket);
    }
    slotshare_smtp_closed(worker->smtp);

    /* Without a greeting, try the host's next address the next time. */
    if (worker->state == DIALED) {
        worker->address = worker->address->ai_next;
    }
    if (worker->state != SENT_QUIT) {
        outbox_settle(&worker->box, NO_REPLY);
    }

    worker->socket = -1;
    worker->buffered = 0;
    enter_state(worker, RESTING);
}

/* These texts always fit into the socket's buffer. For real content, also wait for EPOLLOUT. */
static void send_command(struct worker *worker, const char *command, enum state next) {
    if (dprintf(worker->socket, "%s\r\n", command) < 0) {
        shutdown(worker->socket, SHUT_RDWR); /* the next read finds the end */
    }
    enter_state(worker, next);
}

/* ---- asking slotshare ---- */

/* Act on slotshare's answer to a step. If it has none yet, wait in the state `asking`. If it
 * refuses, hold the mail, and end the connection. Return true if the step is allowed now. */
static bool handle_answer(struct worker *worker, int result, enum state asking) {
    if (result == 0) {
        return true;
    }
    if (result == SLOTSHARE_AGAIN) {
        enter_state(worker, asking);
        return false;
    }

    outbox_hold(&worker->box, slotshare_smtp_why(worker->smtp));
    if (worker->socket >= 0) {
        send_command(worker, "QUIT", SENT_QUIT);
    } else {
        enter_state(worker, RESTING);
    }
    return false;
}

static void begin_connection(struct worker *worker) {
    const int result =
        slotshare_smtp_connect(worker->smtp, outbox_next(&worker->box), SLOT_WAIT_MS);
    if (!handle_answer(worker, result, ASKED_CONNECT)) {
        return;
    }

    if (!dial(worker)) {
        disconnect(worker);
    }
}

static void begin_message(struct worker *worker) {
    const int result = slotshare_smtp_mail(worker->smtp, outbox_next(&worker->box));
    if (handle_answer(worker, result, ASKED_MAIL)) {
        worker->answered = 0;
        worker->accepted = 0;
        send_command(worker, "MAIL FROM:<" RETURN_PATH ">", SENT_MAIL);
    }
}

static void begin_content(struct worker *worker) {
    const int result = slotshare_smtp_data(worker->smtp, worker->accepted);
    if (handle_answer(worker, result, ASKED_DATA)) {
        send_command(worker, "DATA", SENT_DATA);
    }
}

/* ---- SMTP ---- */

/* Settle the message with this reply code. Then begin the next one, or end the connection. */
static void end_attempt(struct worker *worker, int code) {
    outbox_settle(&worker->box, code);

    if (code == REPLY_OK && outbox_has_due_mail(&worker->box)) {
        begin_message(worker);
    } else {
        send_command(worker, "QUIT", SENT_QUIT);
    }
}

/* Name the next recipient. After the last one, go on to the content if any was accepted. */
static void continue_envelope(struct worker *worker) {
    const struct outbox *box = &worker->box;

    if (worker->answered < box->mail.recipients) {
        char command[512];
        snprintf(command, sizeof command, "RCPT TO:<%s.%u@%s>", box->id,
                 box->batch[worker->answered].number, box->mail.domain);
        send_command(worker, command, SENT_RCPT);
    } else if (worker->accepted > 0) {
        begin_content(worker);
    } else {
        end_attempt(worker, NO_REPLY);
    }
}

static void on_reply(struct worker *worker, int code) {
    const enum state state = worker->state;

    if (state == DIALED && code == REPLY_READY) {
        send_command(worker, "EHLO " HELO_NAME, SENT_EHLO);
    } else if (state == SENT_EHLO && code == REPLY_OK) {
        begin_message(worker);
    } else if (state == SENT_MAIL && code == REPLY_OK) {
        continue_envelope(worker);
    } else if (state == SENT_RCPT) {
        worker->box.batch[worker->answered++].code = code;
        if (reply_class(code) == CLASS_SUCCESS) {
            worker->accepted++;
        }
        continue_envelope(worker);
    } else if (state == SENT_DATA && code == REPLY_SEND_CONTENT) {
        send_command(worker, CONTENT ".", SENT_CONTENT);
    } else if (state == SENT_MAIL || state == SENT_DATA || state == SENT_CONTENT) {
        end_attempt(worker, code);
    } else if (state == SENT_QUIT) {
        /* The receiver counts the connection until it has closed its side, so wait for that. */
        shutdown(worker->socket, SHUT_WR);
    } else {
        end_attempt(worker, NO_REPLY);
    }
}

static void read_replies(struct worker *worker) {
    char *const input = worker->input;
    const ssize_t count =
        read(worker->socket, input + worker->buffered, sizeof worker->input - worker->buffered);
    if (count < 0 && errno == EAGAIN) {
        return;
    }
    if (count <= 0) {
        disconnect(worker);
        return;
    }
    worker->buffered += (size_t)count;

    /* Handle each complete line. Only the last line of a reply has no '-' after its code. */
    for (;;) {
        char *end = (char *)memchr(input, '\n', worker->buffered);
        if (end == NULL) {
            return;
        }

        const size_t length = (size_t)(end - input);
        *end = '\0';
        slotshare_smtp_reply(worker->smtp, input, length);
        if (length >= CODE_DIGITS && input[CODE_DIGITS] != '-') {
            on_reply(worker, (int)strtol(input, NULL, 10));
        }

        worker->buffered -= length + 1;
        memmove(input, end + 1, worker->buffered);
    }
}

/* ---- the loop ---- */

/* One of the worker's two descriptors is readable. It does no harm to look at both. */
static void on_event(struct worker *worker) {
    if (worker->socket >= 0) {
        read_replies(worker);
    }

    if (worker->state == ASKED_CONNECT) {
        begin_connection(worker);
    } else if (worker->state == ASKED_MAIL) {
        begin_message(worker);
    } else if (worker->state == ASKED_DATA) {
        begin_content(worker);
    }
}

static void on_deadline(struct worker *worker) {
    if (worker->state == RESTING) {
        begin_connection(worker);
    } else {
        disconnect(worker);
    }
}

/* Return the worker with the earliest deadline; NULL: all have finished. */
static struct worker *find_most_urgent(struct worker *workers, unsigned count) {
    struct worker *found = NULL;
    for (struct worker *worker = workers; worker < workers + count; worker++) {
        const bool has_work = worker->state != RESTING || worker->box.messages > 0;
        if (has_work && (found == NULL || worker->deadline < found->deadline)) {
            found = worker;
        }
    }
    return found;
}

static void run_loop(struct worker *workers, unsigned count) {
    for (;;) {
        struct worker *urgent = find_most_urgent(workers, count);
        if (urgent == NULL) {
            return;
        }

        const long long wait_ms = urgent->deadline - now_ms();
        struct epoll_event event;

        if (wait_ms <= 0) {
            on_deadline(urgent);
        } else if (epoll_wait(epoll_fd, &event, 1, (int)wait_ms) == 1) {
            on_event((struct worker *)event.data.ptr);
        }
    }
}

static bool start_worker(struct worker *worker, const struct options *options, unsigned number) {
    outbox_init(&worker->box, options, number);
    worker->socket = -1;
    enter_state(worker, RESTING);

    worker->smtp = slotshare_smtp_new(options->config);
    const int fd = slotshare_smtp_nonblocking(worker->smtp);
    if (fd < 0) {
        return false;
    }
    return watch_descriptor(worker, fd);
}

int main(int argc, char **argv) {
    static struct options options;
    static struct worker workers[WORKERS_MAX];
    read_options(argc, argv, &options);
    signal(SIGPIPE, SIG_IGN);

    epoll_fd = epoll_create1(0);
    for (unsigned i = 0; i < options.workers; i++) {
        if (epoll_fd < 0 || !start_worker(&workers[i], &options, i)) {
            perror("cannot start a worker");
            return EX_OSERR;
        }
    }

    run_loop(workers, options.workers);

    for (unsigned i = 0; i < options.workers; i++) {
        slotshare_smtp_free(workers[i].smtp);
    }
    freeaddrinfo(options.addresses);
    return EX_OK;
}
