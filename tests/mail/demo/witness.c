/* SPDX-License-Identifier: MIT */
/*
 * demo-witness: count open connections, as the kernel knows them, every few milliseconds. It knows
 * nothing of slotshare: it is given addresses, and nothing else.
 *
 * What counts is the sender's end, and only while the sender has its socket open: SYN_SENT,
 * ESTABLISHED, and CLOSE_WAIT (the server hung up, the sender has not closed yet). Once the sender
 * has called close(), or has been killed, its end is in FIN_WAIT1, FIN_WAIT2, CLOSING, LAST_ACK or
 * TIME_WAIT: the kernel winds the connection up, no process holds it, and a new one may be opened.
 * The server's end is left out: it is the same connection a second time, and it closes later.
 *
 * With --receivers, what counts is the server's end, until the server has closed it. Servers count
 * like this, and refuse senders that have too many. There are two exceptions, for connections that
 * the sender has closed (CLOSE_WAIT), and that the server has yet to close:
 * - A sender waits for two seconds at most. So such a connection counts for one second.
 * - A sender that is killed cannot wait. So stop this program (SIGSTOP), kill senders, and continue
 *   it (SIGCONT) when their processes have ended. Connections that they have left do not count.
 */
#include <arpa/inet.h>
#include <errno.h>
#include <getopt.h>
#include <inttypes.h>
#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum {
    WATCHES_MAX = 64,
    RULES_MAX = 16,
    ADDRESSES_MAX = 16,
    STARTS_MAX = 512, /* that a rate can count */
};

enum {
    LEFT_MS = 1000, /* how long a connection counts after the sender has closed it */
    LATE_MS = 50,   /* how late the last packets of a killed process can be */
};

/* This program was stopped, and continues: senders were killed meanwhile. */
static volatile sig_atomic_t continued;

/* A connection that was open when the kernel was asked. */
struct seen {
    uint64_t cookie; /* the kernel's own number of the socket, never used twice */
    uint64_t watch;  /* bit i: it counts on watch i */
    bool left;       /* with --receivers: the sender has closed it */
    int64_t after;   /* if so: when the last look before that began, ns */
};

/* All that one look at the kernel found, sorted by cookie. */
struct look {
    struct seen *seen;
    size_t count, room;
};

/* From these addresses to those; none: any. An IPv4 address is in IPv6's form for it. */
struct rule {
    struct in6_addr from[ADDRESSES_MAX], to[ADDRESSES_MAX];
    unsigned froms, tos;
};

/* A connection of a rate. */
struct start {
    uint64_t cookie; /* 0: none */
    int64_t after;   /* when the last look without it began, ns */
};

/* What is counted together. */
struct watch {
    const char *name;
    long limit;     /* -1: none */
    int64_t window; /* ns; count what has begun within this time. 0: count what is open */
    struct start start[STARTS_MAX]; /* the last ones */
    unsigned starts;                /* number of all */
    struct rule rule[RULES_MAX];
    unsigned rules;
    unsigned now;     /* at the last look */
    unsigned most;    /* the most since the last report */
    unsigned highest; /* the most ever */
    uint64_t over;    /* looks that found more than the limit */
};

struct witness {
    int socket;     /* NETLINK_SOCK_DIAG */
    uint16_t port;  /* of the servers */
    bool receivers; /* look at their ends */
    struct watch watch[WATCHES_MAX];
    unsigned watches;
    struct look look[2]; /* the last two, by turns */
    unsigned latest;
    bool killed; /* senders, between these two */
};

/* ---- what is counted ---- */

static struct in6_addr v4_mapped(const void *v4) {
    struct in6_addr address = {.s6_addr = {[10] = 0xff, [11] = 0xff}};
    memcpy(&address.s6_addr[12], v4, sizeof(struct in_addr));
    return address;
}

static bool among(const struct in6_addr *address, unsigned count, const struct in6_addr *wanted) {
    for (unsigned i = 0; i < count; i++) {
        if (IN6_ARE_ADDR_EQUAL(&address[i], wanted)) {
            return true;
        }
    }
    return count == 0;
}

static uint64_t watch_match(const struct witness *witness, const struct in6_addr *from,
                            const struct in6_addr *to) {
    uint64_t match = 0;
    for (unsigned i = 0; i < witness->watches; i++) {
        const struct watch *watch = &witness->watch[i];
        for (unsigned j = 0; j < watch->rules; j++) {
            const struct rule *rule = &watch->rule[j];
            if (among(rule->from, rule->froms, from) && among(rule->to, rule->tos, to)) {
                match |= (uint64_t)1 << i;
            }
        }
    }
    return match;
}

static bool is_noted(const struct watch *watch, uint64_t cookie) {
    for (unsigned i = 0; i < STARTS_MAX; i++) {
        if (watch->start[i].cookie == cookie) {
            return true;
        }
    }
    return false;
}

/*
 * Return how many connections have begun within the window of a rate. A connection that this look
 * is the first to find has begun after the beginning of the last look. So this count, too, is never
 * too high.
 * @param before  when the last look began
 * @param now     when this one ended
 */
static unsigned count_starts(struct watch *watch, uint64_t bit, const struct look *new,
                             int64_t before, int64_t now) {
    unsigned count = 0;
    for (size_t i = 0; i < new->count; i++) {
        const struct seen *seen = &new->seen[i];
        if ((seen->watch & bit) != 0 && !is_noted(watch, seen->cookie)) {
            watch->start[watch->starts++ % STARTS_MAX] = (struct start){seen->cookie, before};
        }
    }
    for (unsigned i = 0; i < STARTS_MAX; i++) {
        count += watch->start[i].cookie != 0 && watch->start[i].after > now - watch->window;
    }
    return count;
}

/* Note when the senders may have closed what this look is the first to find closed. */
static void note_left(const struct witness *witness, struct look *new, int64_t before) {
    for (size_t i = 0; i < new->count; i++) {
        new->seen[i].after = witness->killed ? INT64_MIN : before;
    }
}

/* Does a connection count that two looks have found? */
static bool is_open(const struct seen *old, struct seen *new, int64_t now) {
    if (old->left && old->after < new->after) {
        new->after = old->after;
    }
    return !new->left || new->after > now - INT64_C(1000000) * LEFT_MS;
}

/*
 * The kernel walks its table while connections come and go, so one look may find a connection
 * that closed early in the walk and another that opened late in it, though they were never open
 * together: a limit kept to the letter would look broken. A socket that two looks in a row have
 * found was open all the time in between; all such sockets were open together. So this count is
 * never too high. It leaves out connections that are shorter than the time between two looks.
 */
static void watch_count(struct witness *witness, int64_t before, int64_t now) {
    struct look *new = &witness->look[witness->latest];
    const struct look *old = &witness->look[witness->latest ^ 1];
    note_left(witness, new, before);
    for (unsigned i = 0; i < witness->watches; i++) {
        witness->watch[i].now = 0;
    }
    for (size_t a = 0, b = 0; a < old->count && b < new->count;) {
        if (old->seen[a].cookie != new->seen[b].cookie) {
            if (old->seen[a].cookie < new->seen[b].cookie) {
                a++;
            } else {
                b++;
            }
            continue;
        }
        const uint64_t match = is_open(&old->seen[a], &new->seen[b], now) ? new->seen[b].watch : 0;
        for (unsigned i = 0; i < witness->watches; i++) {
            witness->watch[i].now += (unsigned)(match >> i & 1);
        }
        a++;
        b++;
    }
    for (unsigned i = 0; i < witness->watches; i++) {
        struct watch *watch = &witness->watch[i];
        if (watch->window > 0) {
            watch->now = count_starts(watch, (uint64_t)1 << i, new, before, now);
        }
        watch->most = watch->now > watch->most ? watch->now : watch->most;
        watch->highest = watch->now > watch->highest ? watch->now : watch->highest;
        watch->over += watch->limit >= 0 && watch->now > (unsigned long)watch->limit;
    }
}

/* "127.0.0.1+::1" or "*" */
static bool read_addresses(char *text, struct in6_addr *address, unsigned *count) {
    *count = 0;
    if (!strcmp(text, "*")) {
        return true;
    }
    char *part = NULL;
    while ((part = strsep(&text, "+")) != NULL) {
        struct in_addr v4;
        if (*count == ADDRESSES_MAX) {
            return false;
        }
        if (inet_pton(AF_INET, part, &v4) == 1) {
            address[*count] = v4_mapped(&v4);
        } else if (inet_pton(AF_INET6, part, &address[*count]) != 1) {
            return false;
        }
        (*count)++;
    }
    return true;
}

static bool number(const char *text, long low, long high, long *out) {
    char *end = NULL;
    errno = 0;
    *out = strtol(text, &end, 10);
    return end != text && *end == '\0' && errno == 0 && *out >= low && *out <= high;
}

static bool watch_read(struct witness *witness, char *text) {
    if (witness->watches == WATCHES_MAX) {
        return false;
    }
    struct watch *watch = &witness->watch[witness->watches];
    watch->name = strsep(&text, ";");
    char *limit = strsep(&text, ";");
    if (limit == NULL || text == NULL) {
        return false;
    }
    char *window = strchr(limit, '/');
    long window_ms = 0;
    if (window != NULL) {
        *window = '\0';
        if (!number(window + 1, 1, 86400000, &window_ms)) {
            return false;
        }
    }
    watch->window = window_ms * INT64_C(1000000);
    char *end = limit;
    errno = 0;
    watch->limit = strcmp(limit, "-") ? strtol(limit, &end, 10) : -1;
    if (errno || (watch->limit >= 0 && (*end || end == limit)) || watch->limit < -1) {
        return false;
    }
    char *part = NULL;
    while ((part = strsep(&text, ";")) != NULL) {
        struct rule *rule = &watch->rule[watch->rules];
        char *from = strsep(&part, "/");
        if (watch->rules == RULES_MAX || part == NULL ||
            !read_addresses(from, rule->from, &rule->froms) ||
            !read_addresses(part, rule->to, &rule->tos)) {
            return false;
        }
        watch->rules++;
    }
    witness->watches++;
    return true;
}

/* ---- time ---- */

static int64_t clock_now(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

static void sleep_until(int64_t when) {
    struct timespec at = {.tv_sec = when / 1000000000, .tv_nsec = when % 1000000000};
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &at, NULL) == EINTR) {
    }
}

static void note_continued(int number) {
    (void)number;
    continued = 1;
}

/* ---- the kernel, by sock_diag(7) ---- */

enum { REPLY_MAX = 65536 };

static bool kernel_open(struct witness *witness) {
    witness->socket = socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
    if (witness->socket < 0) {
        perror("demo-witness: this kernel has no sock_diag (modules inet_diag, tcp_diag)");
    }
    return witness->socket >= 0;
}

static bool ask(const struct witness *witness, uint8_t family) {
    struct {
        struct nlmsghdr head;
        struct inet_diag_req_v2 body;
    } request = {
        .head = {.nlmsg_len = sizeof request,
                 .nlmsg_type = SOCK_DIAG_BY_FAMILY,
                 .nlmsg_flags = NLM_F_REQUEST | NLM_F_DUMP},
        .body = {.sdiag_family = family,
                 .sdiag_protocol = IPPROTO_TCP,
                 .idiag_states = 1U << TCP_SYN_SENT | 1U << TCP_ESTABLISHED | 1U << TCP_CLOSE_WAIT},
    };
    *(witness->receivers ? &request.body.id.idiag_sport : &request.body.id.idiag_dport) =
        htons(witness->port);
    return send(witness->socket, &request, sizeof request, 0) == (ssize_t)sizeof request;
}

static bool add(struct look *look, struct seen found) {
    if (look->count == look->room) {
        size_t room = look->room ? 2 * look->room : 256;
        struct seen *seen = realloc(look->seen, room * sizeof *seen);
        if (seen == NULL) {
            return false;
        }
        look->seen = seen;
        look->room = room;
    }
    look->seen[look->count++] = found;
    return true;
}

/* @return 1: more to come; 0: that was all; -1: an error, errno says which */
static int read_reply(const struct witness *witness, struct look *look, const void *reply,
                      size_t length) {
    const struct nlmsghdr *head = reply;
    for (; NLMSG_OK(head, length); head = NLMSG_NEXT(head, length)) {
        if (head->nlmsg_type == NLMSG_DONE) {
            return 0;
        }
        if (head->nlmsg_type == NLMSG_ERROR) {
            const struct nlmsgerr *error = NLMSG_DATA(head);
            errno = head->nlmsg_len >= NLMSG_LENGTH(sizeof *error) ? -error->error : EPROTO;
            return -1;
        }
        if (head->nlmsg_len < NLMSG_LENGTH(sizeof(struct inet_diag_msg))) {
            continue;
        }
        const struct inet_diag_msg *found = NLMSG_DATA(head);
        uint64_t cookie =
            (uint64_t)found->id.idiag_cookie[1] << 32 | (uint64_t)found->id.idiag_cookie[0];
        struct in6_addr from;
        struct in6_addr to;
        memcpy(&from, found->id.idiag_src, sizeof from);
        memcpy(&to, found->id.idiag_dst, sizeof to);
        if (found->idiag_family == AF_INET) {
            from = v4_mapped(found->id.idiag_src);
            to = v4_mapped(found->id.idiag_dst);
        }
        uint64_t watch = witness->receivers ? watch_match(witness, &to, &from)
                                            : watch_match(witness, &from, &to);
        uint16_t port = witness->receivers ? found->id.idiag_sport : found->id.idiag_dport;
        bool left = witness->receivers && found->idiag_state == TCP_CLOSE_WAIT;
        if (port == htons(witness->port) && watch &&
            !add(look, (struct seen){.cookie = cookie, .watch = watch, .left = left})) {
            errno = ENOMEM;
            return -1;
        }
    }
    return 1;
}

static int by_cookie(const void *a, const void *b) {
    const struct seen *left = a, *right = b;
    return left->cookie < right->cookie ? -1 : left->cookie > right->cookie;
}

/* @return false, and errno */
static bool look_for(const struct witness *witness, struct look *look, uint8_t family) {
    _Alignas(struct nlmsghdr) char reply[REPLY_MAX];
    int more = ask(witness, family) ? 1 : -1;
    while (more > 0) {
        ssize_t length = recv(witness->socket, reply, sizeof reply, 0);
        if (length < 0 && errno == EINTR) {
            continue;
        }
        more = length < 0 ? -1 : read_reply(witness, look, reply, (size_t)length);
    }
    return more == 0;
}

/* Sort what was found. If connections begin or end meanwhile, the kernel can list one twice. */
static void arrange(struct look *look) {
    size_t kept = 0;
    if (look->count > 0) {
        qsort(look->seen, look->count, sizeof *look->seen, by_cookie);
    }
    for (size_t i = 0; i < look->count; i++) {
        if (kept == 0 || look->seen[i].cookie != look->seen[kept - 1].cookie) {
            look->seen[kept++] = look->seen[i];
        }
    }
    look->count = kept;
}

static bool kernel_look(struct witness *witness) {
    struct look *look = &witness->look[witness->latest ^ 1];
    witness->killed = false;
    do { /* again if senders were killed during the look */
        if (continued) {
            continued = 0;
            witness->killed = true;
            sleep_until(clock_now() + INT64_C(1000000) * LATE_MS);
        }
        look->count = 0;
        if (!look_for(witness, look, AF_INET) || !look_for(witness, look, AF_INET6)) {
            perror("demo-witness: asking the kernel for its sockets (sock_diag)");
            return false;
        }
    } while (continued);
    arrange(look);
    witness->latest ^= 1;
    return true;
}

/* ---- the program ---- */

static const char usage[] =
    "Usage: demo-witness --port PORT [--receivers] [--interval MS] [--report MS]\n"
    "                    NAME;LIMIT;FROM/TO[;...]...\n"
    "\n"
    "Count the connections to PORT whose sending end is open, every --interval (2) milliseconds.\n"
    "With --receivers: whose receiving end is open. Stop this program while you kill senders.\n"
    "Each argument is something to count: a name, a limit ('-' for none), and from which to which\n"
    "addresses ('127.0.0.1+::1/127.0.0.3', '*' for any). With a limit 'N/MS', it counts the\n"
    "connections that have begun within so many milliseconds, and not those that are open.\n"
    "Every --report (100) milliseconds prints a line of JSON; each watch, in the order given, as\n"
    "[now, most since the last line, highest ever, looks that found more than the limit].\n"
    "Runs until it is killed, or until its output is closed.\n";

struct timing {
    int64_t interval, report; /* ns */
    int64_t longest;          /* between two looks, ns */
    uint64_t looks;
};

static bool report(struct witness *witness, const struct timing *timing, int64_t now) {
    printf("{\"ms\": %" PRId64 ", \"looks\": %" PRIu64 ", \"longest_ms\": %.1f, \"watch\": [",
           now / 1000000, timing->looks, (double)timing->longest / 1e6);
    for (unsigned i = 0; i < witness->watches; i++) {
        struct watch *watch = &witness->watch[i];
        printf("%s[%u, %u, %u, %" PRIu64 "]", i ? ", " : "", watch->now, watch->most,
               watch->highest, watch->over);
        watch->most = 0;
    }
    puts("]}");
    return fflush(stdout) == 0;
}

static int run(struct witness *witness, struct timing *timing) {
    int64_t last = clock_now(), next = last, due = last + timing->report;
    int64_t before = INT64_MIN; /* what the first look finds has begun at any time */
    for (;;) {
        int64_t began = clock_now();
        if (!kernel_look(witness)) {
            return 1;
        }
        int64_t now = clock_now();
        watch_count(witness, before, now);
        before = began;
        if (timing->looks++ && now - last > timing->longest) {
            timing->longest = now - last;
        }
        last = now;
        if (now >= due) {
            if (!report(witness, timing, now)) {
                return 0;
            }
            due += timing->report;
        }
        next += timing->interval;
        if (next < now) {
            next = now; /* late: do not try to catch up */
        }
        sleep_until(next);
    }
}

int main(int argc, char **argv) {
    static const struct option options[] = {
        {"port", required_argument, NULL, 'p'},   {"interval", required_argument, NULL, 'i'},
        {"report", required_argument, NULL, 'r'}, {"receivers", no_argument, NULL, 'e'},
        {"help", no_argument, NULL, 'h'},         {NULL, 0, NULL, 0}};
    struct witness *witness = calloc(1, sizeof *witness);
    long port = 0, interval = 2, every = 100;
    bool good = witness != NULL;
    int option = 0;
    while (good && (option = getopt_long(argc, argv, "", options, NULL)) != -1) {
        if (option == 'h') {
            fputs(usage, stdout);
            free(witness);
            return 0;
        }
        if (option == 'e') {
            witness->receivers = true;
            continue;
        }
        good = option != '?' && number(optarg, 1, option == 'p' ? 65535 : 60000,
                                       option == 'p'   ? &port
                                       : option == 'i' ? &interval
                                                       : &every);
    }
    for (; good && optind < argc; optind++) {
        good = watch_read(witness, argv[optind]);
    }
    if (!good || !port || !witness->watches) {
        fprintf(stderr, "demo-witness: wrong command line\n%s", usage);
        free(witness);
        return 2;
    }
    witness->port = (uint16_t)port;
    (void)signal(SIGCONT, note_continued);
    struct timing timing = {.interval = interval * 1000000, .report = every * 1000000};
    return kernel_open(witness) ? run(witness, &timing) : 1;
}
