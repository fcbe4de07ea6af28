/* SPDX-License-Identifier: MIT */
/* The adapter for Exim's dlfunc, loaded as Exim loads it, without Exim. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <arpa/inet.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <slotshare/slotshare.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tests/kit/c/kernel.h"
#include "tools/adapters/lib/refused_hosts.h"

typedef int exim_function(unsigned char **yield, int argc, unsigned char *argv[]);

static exim_function *hold, *event, *begin, *retry_ip, *refused, *pending;
static char folder[] = "/tmp/slotshare-exim-XXXXXX";
static char settings[1200];
static int *logged; /* lines, in this process and its children */

/* As Exim exports it. The adapter logs with it. */
SLOTSHARE_API const char *expand_string(const char *text);
const char *expand_string(const char *text) {
    *logged += strstr(text, "logwrite") != NULL;
    return "";
}

static const char *call(exim_function *function, int argc, const char *const *argv) {
    unsigned char *copy[8] = {0};
    unsigned char *yield = NULL;
    for (int i = 0; i < argc; i++) {
        memcpy(&copy[i], &argv[i], sizeof copy[i]); /* Exim's have no const, and are not written */
    }
    assert_int_equal(function(&yield, argc, copy), 0);
    assert_non_null(yield);
    return (const char *)yield;
}
#define CALL(function, ...)                                                                        \
    call(function, (int)(sizeof((const char *[]){__VA_ARGS__}) / sizeof(char *)),                  \
         (const char *[]){__VA_ARGS__})

static const char *connect_event(const char *host, const char *ends) {
    return CALL(event, "tcp:connect", "bulk", "example.org", host, ends, settings);
}

static const char *close_event(const char *host, const char *ends) {
    return CALL(event, "tcp:close", "bulk", "example.org", host, ends, settings);
}

static const char *path(const char *name) {
    static char text[512];
    (void)snprintf(text, sizeof text, "%s/%s", folder, name);
    return text;
}

static void set(const char *words) {
    (void)snprintf(settings, sizeof settings, "directory=%s config=%s/conf wait=0.2 %s", folder,
                   folder, words);
}

/* The locks of a process can outlast waitpid(), as while ps reads its memory. Until they end, no
 * new segment is created. */
static void remove_segment(void) {
    const int fd = open(path("slotshare.lock"), O_RDWR | O_CLOEXEC);
    if (fd >= 0) {
        assert_int_equal(fcntl(fd, F_SETLKW, &(struct flock){.l_type = F_WRLCK}), 0);
        (void)close(fd);
    }

    (void)unlink(path("slotshare.seg"));
    (void)unlink(path("slotshare.lock"));
}

static int fresh(void **state) {
    (void)state;
    remove_segment();
    (void)unlink(path("mark"));
    *logged = 0;
    set("waiters=0 missing=deliver");
    return 0;
}

/* What an Exim process does is done in one: true when it ended well. */
static bool in_child(void (*work)(void)) {
    int status = 0;
    pid_t pid = fork();
    if (pid == 0) {
        alarm(180);
        work();
        _exit(0);
    }
    assert_int_equal(waitpid(pid, &status, 0), pid);
    if (WIFSIGNALED(status)) {
        print_error("the process was ended by signal %d\n", WTERMSIG(status));
    }
    return WIFEXITED(status) && WEXITSTATUS(status) == 0;
}

#define MUST(condition)                                                                            \
    do {                                                                                           \
        if (!(condition)) {                                                                        \
            (void)fprintf(stderr, "%s:%d: %s\n", __FILE__, __LINE__, #condition);                  \
            _exit(1);                                                                              \
        }                                                                                          \
    } while (0)

/* Explain the limits of a host. Children call this, too. */
static struct slotshare_explanation explain(const char *host) {
    const struct slotshare_connection to = {"bulk", "example.org", host};
    struct slotshare_options options = SLOTSHARE_OPTIONS_INIT;
    struct slotshare_explanation why = {0};
    slotshare *segment = NULL;
    options.directory = folder;
    options.read_only = 1;
    MUST(slotshare_open(&segment, NULL, &options) == SLOTSHARE_OK);
    MUST(slotshare_explain(segment, &to, &why) == SLOTSHARE_OK);
    slotshare_close(segment);
    return why;
}

static int in_use(const char *host) {
    return explain(host).counter[0].in_use;
}

static int limit_of(const char *host) {
    return explain(host).counter[0].limit;
}

static void take_and_give(void) {
    static const char ends[] = " 0 192.0.2.1 25";
    static const char closed[] = "192.0.2.9 40000 192.0.2.1 25";
    MUST(strcmp(CALL(begin, ""), "false") == 0);
    MUST(strcmp(CALL(hold, "bulk", "example.org", "one.example", settings), "") == 0);
    MUST(strcmp(connect_event("one.example", ends), "") == 0);
    MUST(in_use("one.example") == 1);
    MUST(strcmp(CALL(hold, "bulk", "example.org", "one.example", settings), "*") == 0);
    MUST(strcmp(CALL(hold, "bulk", "example.org", "one.example two.example", settings), "") == 0);
    MUST(strcmp(CALL(retry_ip, "one.example"), "yes") == 0);
    MUST(strcmp(close_event("one.example", closed), "") == 0);
    MUST(in_use("one.example") == 0);
    MUST(strcmp(close_event("one.example", closed), "") == 0);
    MUST(in_use("one.example") == 0);
    /* After a call-out, Exim no longer knows the remote address. */
    MUST(strcmp(connect_event("one.example", ends), "") == 0);
    MUST(strcmp(close_event("", "192.0.2.9 40000  25"), "") == 0);
    MUST(in_use("one.example") == 0);
    /* A connection that was refused has no tcp:close. */
    MUST(strcmp(connect_event("one.example", ends), "") == 0);
    MUST(strcmp(CALL(event, "msg:host:defer", "bulk", "", "one.example", "", settings), "") == 0);
    MUST(in_use("one.example") == 0);
    MUST(strcmp(connect_event("one.example", ends), "") == 0);
    MUST(strcmp(connect_event("two.example", " 0 192.0.2.2 25"), "") == 0);
    MUST(in_use("one.example") == 0 && in_use("two.example") == 1);
    MUST(strcmp(CALL(event, "smtp:connect", "bulk", "", "x", "", settings), "") == 0);
}

static void report(const char *event_name, const char *host, const char *text) {
    MUST(strcmp(CALL(event, event_name, "bulk", "example.org", host, "", settings, text), "") == 0);
}

/* Three connections to a host without a limit are refused. Then it has one. Exim has the reply to
 * the greeting in two events, and that counts once. */
static void report_refusals(void) {
    static const char text[] = "SMTP error from remote mail server after initial connection: "
                               "421 4.7.0 mx: too many concurrent connections";
    for (int i = 0; i < 3; i++) {
        MUST(strcmp(connect_event("new.example", " 0 192.0.2.1 25"), "") == 0);
        MUST(i > 1 || limit_of("new.example") == SLOTSHARE_UNLIMITED);
        MUST(strcmp(close_event("new.example", "192.0.2.9 40000 192.0.2.1 25"), "") == 0);
        report("msg:host:defer", "new.example", "Connection timed out: too many sessions");
        report("msg:host:defer", "new.example", i == 1 ? "x: 421 too many sessions" : text);
        report("msg:defer", "new.example", text);
    }
    MUST(limit_of("new.example") == 1);
}

/* The events that Exim 4.96 has for replies at later stages. */
static const char *const later[][2] = {
    {"msg:defer", "after MAIL FROM:<a@b.example>: 451 4.7.0 too many connections"},
    {"msg:rcpt:host:defer", "after RCPT TO:<a@b.example>: 421 4.7.0 too many connections"},
    {"msg:defer", "after DATA: 421 4.7.0 too many connections"},
    {"msg:defer", "after end of data: 451 4.7.0 too many connections"}};
static size_t stage;

static void report_later_refusals(void) {
    for (int i = 0; i < 3; i++) {
        MUST(strcmp(connect_event("new.example", " 0 192.0.2.1 25"), "") == 0);
        MUST(i > 1 || limit_of("new.example") == SLOTSHARE_UNLIMITED);
        MUST(strcmp(close_event("new.example", "192.0.2.9 40000 192.0.2.1 25"), "") == 0);
        report(later[stage][0], "new.example", later[stage][1]);
    }
    MUST(limit_of("new.example") == 1);
}

static bool is_paced(const char *host) {
    const struct slotshare_explanation why = explain(host);
    return strstr(why.counter[why.count - 1].counter, ",pace") != NULL;
}

/* Exim has 5xx replies in another event, after the last retry with an older 4xx reply. */
static void report_failures(void) {
    for (int i = 0; i < 4; i++) {
        while (strcmp(connect_event("fast.example", " 0 192.0.2.1 25"), "") != 0) {
            (void)usleep(1000); /* a new segment has counted nothing yet */
        }
        MUST(strcmp(close_event("fast.example", "192.0.2.9 40000 192.0.2.1 25"), "") == 0);
        MUST(!is_paced("fast.example"));
        report("msg:fail:delivery", "fast.example",
               i < 3 ? "after DATA: 450 Connection frequency limited: retry timeout exceeded"
                     : "after DATA: 550 Connection frequency limited");
    }
    MUST(is_paced("fast.example"));
}

static void test_report_refusals(void **state) {
    assert_true(in_child(report_refusals));
    for (stage = 0; stage < sizeof later / sizeof later[0]; stage++) {
        (void)fresh(state);
        assert_true(in_child(report_later_refusals));
    }
    (void)fresh(state);
    assert_true(in_child(report_failures));
}

static void test_take_and_give(void **state) {
    (void)state;
    assert_true(in_child(take_and_give));
    assert_int_equal(*logged, 0);
}

static void be_refused(void) {
    MUST(strstr(connect_event("one.example", " 0 192.0.2.1 25"), "no slot") != NULL);
    MUST(strcmp(CALL(retry_ip, "ONE.example"), "no") == 0);
}

static void refusal(void) {
    (void)CALL(begin, "");
    MUST(strcmp(CALL(refused, ""), "^(?!)") == 0);
    MUST(strcmp(CALL(refused, "domains"), "^(?!)") == 0);
    MUST(strcmp(connect_event("one.example", " 0 192.0.2.1 25"), "") == 0);
    MUST(in_child(be_refused)); /* the parent learns of it */
    MUST(strcmp(CALL(retry_ip, "one.example"), "no") == 0);
    MUST(strcmp(CALL(retry_ip, "two.example"), "yes") == 0);
    MUST(strcmp(CALL(refused, ""), "^\\*@\\[?(?:one\\.example)\\]?(?![^/])") == 0);
    MUST(strcmp(CALL(refused, "domains"), "^.*@(?:example\\.org)(?!.)|^(?:\\*@)?<") == 0);
}

static void test_refusal(void **state) {
    (void)state;
    assert_true(in_child(refusal));
}

static void be_refused_many_hosts(void) {
    char host[64];
    be_refused();
    for (int i = 0; i < 300; i++) {
        (void)snprintf(host, sizeof host, "%055d.example", i);
        MUST(strcmp(connect_event(host, " 0 192.0.2.2 25"), "") != 0);
        MUST(i != 200 || strstr(CALL(refused, ""), "200\\.example") != NULL);
    }
}

static void many_names(void) {
    (void)CALL(begin, "");
    MUST(strcmp(connect_event("one.example", " 0 192.0.2.1 25"), "") == 0);
    MUST(in_child(be_refused_many_hosts));
    MUST(strcmp(CALL(refused, ""), "^\\*@") == 0);
}

/* The rule for refusals applies to all hosts if their names do not fit in its pattern. */
static void test_many_names(void **state) {
    (void)state;
    assert_true(in_child(many_names));
}

static const char *connect_for(const char *recipient, const char *host) {
    return CALL(event, "tcp:connect", "bulk", "example.org", host, " 0 192.0.2.1 25", settings,
                recipient);
}

static void next_host(void) {
    MUST(strcmp(connect_for("a", "one.example"), "") != 0);
    MUST(strcmp(connect_for("a", "two.example"), "") != 0); /* a backup */
    MUST(strcmp(CALL(retry_ip, "two.example"), "no") == 0);
}

static void fallback_host(void) {
    MUST(strcmp(connect_for("a", "three.example"), "") != 0);
    MUST(strcmp(connect_for("b", "three.example"), "") == 0);
}

/* Exim skips a host that another delivery of the same message was refused. */
static void skip_host(void) {
    MUST(strcmp(CALL(retry_ip, "one.example"), "no") == 0);
    MUST(strcmp(connect_for("b", "two.example"), "") != 0);
}

static void failed_host(void) {
    MUST(strcmp(connect_for("c", "three.example"), "") == 0);
    MUST(strcmp(connect_for("c", "four.example"), "") == 0);
}

static void order(void) {
    (void)CALL(begin, "");
    MUST(strcmp(connect_event("one.example", " 0 192.0.2.1 25"), "") == 0);
    MUST(in_child(next_host));
    MUST(in_child(fallback_host));
    MUST(in_child(skip_host));
    MUST(in_child(failed_host));
}

/* Mail waits for the host that Exim would have used. */
static void test_order(void **state) {
    (void)state;
    assert_true(in_child(order));
}

static const char *connect_to_address(const char *host, const char *ip) {
    char ends[64];
    (void)snprintf(ends, sizeof ends, " 0 %s 25", ip);
    (void)CALL(retry_ip, host, ip, "example.org");
    return connect_event(host, ends);
}

static void skip_first_address(void) {
    MUST(strcmp(CALL(retry_ip, "two.example", "192.0.2.1", "example.org"), "no") == 0);
    MUST(strstr(connect_to_address("two.example", "192.0.2.2"), "waits") != NULL);
    MUST(strstr(connect_to_address("three.example", "192.0.2.3"), "waits") != NULL);
}

static void fail_at_each_address(void) {
    MUST(strcmp(connect_to_address("two.example", "192.0.2.1"), "") == 0);
    (void)CALL(retry_ip, "two.example", "192.0.2.1", "example.org");
    MUST(strcmp(connect_to_address("two.example", "192.0.2.2"), "") == 0);
    (void)CALL(retry_ip, "two.example", "192.0.2.2", "example.org");
    MUST(strcmp(connect_to_address("four.example", "192.0.2.4"), "") == 0);
}

static void use_other_host(void) {
    MUST(strcmp(connect_event("five.example", " 0 192.0.2.5 25"), "") == 0);
}

static void keep_from_other_host(void) {
    MUST(strstr(connect_event("five.example", " 0 192.0.2.5 25"), "waits") != NULL);
}

/* Exim's parent expands multi_domain with the first host of each child. */
static bool in_child_for(const char *host, const char *ip, const char *domain, void (*run)(void)) {
    (void)CALL(begin, host, ip, domain);
    return in_child(run);
}

static void children(void) {
    MUST(in_child_for("five.example", "", "example.org", use_other_host));
    MUST(strcmp(connect_event("one.example", " 0 192.0.2.1 25"), "") == 0);
    MUST(in_child_for("one.example", "192.0.2.1", "example.org", next_host));
    MUST(in_child_for("two.example", "192.0.2.1", "example.org", skip_first_address));
    MUST(in_child_for("two.example", "192.0.2.1", "example.org", fail_at_each_address));
    MUST(in_child_for("five.example", "192.0.2.5", "example.org", use_other_host));
    MUST(in_child_for("five.example", "", "example.org", keep_from_other_host));
    MUST(in_child_for("five.example", "", "example.net", use_other_host));
}

/* A refusal holds up the child that it concerns, and the fallback hosts of its domain. */
static void test_children(void **state) {
    (void)state;
    assert_true(in_child(children));
}

static void be_refused_often(void) {
    for (int i = 0; i < REFUSALS_MAX; i++) {
        (void)connect_event("one.example", " 0 192.0.2.1 25");
    }
}

static void overflow(void) {
    (void)CALL(begin, "");
    MUST(strcmp(connect_event("one.example", " 0 192.0.2.1 25"), "") == 0);
    MUST(in_child_for("one.example", "192.0.2.1", "example.org", be_refused_often));
    MUST(in_child_for("five.example", "", "example.net", keep_from_other_host));
}

/* When the table of refusals has lost rows, no mail goes to a fallback host. */
static void test_overflow(void **state) {
    (void)state;
    assert_true(in_child(overflow));
}

static const char *connect_after_deferral(void) {
    char text[1024];
    (void)snprintf(text, sizeof text, "deferred %.1000s", settings);
    return CALL(event, "tcp:connect", "bulk", "example.org", "one.example", " 0 192.0.2.1 25",
                text);
}

static void force_deferring_host(void) {
    MUST(strcmp(connect_after_deferral(), "") == 0);
}

static void pass_deferring_host(void) {
    MUST(strstr(connect_after_deferral(), "retry time") != NULL);
    MUST(strcmp(CALL(retry_ip, "one.example"), "no") == 0);
    MUST(strcmp(CALL(retry_ip, "one.example", "192.0.2.1"), "no") == 0);
    MUST(strcmp(CALL(retry_ip, "one.example", "192.0.2.2"), "yes") == 0);
    MUST(strcmp(CALL(retry_ip, "two.example", "192.0.2.1"), "yes") == 0);
    MUST(strcmp(connect_for("", "two.example"), "") == 0);
}

static void deferral(void) {
    (void)CALL(begin, "");
    MUST(in_child(force_deferring_host));
    (void)CALL(hold, "bulk", "example.org", "two.example", settings);
    MUST(strcmp(CALL(pending, "example.org"), "1") == 0);
    MUST(strcmp(CALL(pending, "example.net"), "0") == 0);
    MUST(in_child(pass_deferring_host));
    MUST(strcmp(CALL(refused, ""), "^\\*@\\[?(?:one\\.example)\\]?(?![^/])") == 0);
    MUST(strcmp(CALL(refused, "domains"), "^(?!)") == 0);
}

/* Mail does not wait for a host that has deferred it, and only a forced delivery asks that host. */
static void test_deferral(void **state) {
    (void)state;
    assert_true(in_child(deferral));
}

static void connect_only(void) {
    MUST(strcmp(connect_event("one.example", " 0 192.0.2.1 25"), "") == 0);
}

static void connect_and_close(void) {
    connect_only();
    MUST(strcmp(close_event("one.example", "192.0.2.9 40000 192.0.2.1 25"), "") == 0);
}

/* Exim 4.99 and later: the child sends its connection to the parent, and ends without an event. */
static void return_connection(void) {
    for (int i = 0; i < 3; i++) {
        (void)CALL(begin, "");
        MUST(in_child(i < 2 ? connect_and_close : connect_only));
    }
    for (int i = 0; i < 2; i++) {
        (void)CALL(begin, "");
        MUST(in_child(be_refused));
    }
}

static void test_returned(void **state) {
    (void)state;
    assert_true(in_child(return_connection));
    set("waiters=0 wait=30");
    assert_true(in_child(connect_and_close)); /* the parent has ended */
}

/* In a new segment, a rate has room when its time has passed. A wait would outlast in_child(). */
static void late_rate(void) {
    MUST(strcmp(CALL(hold, "bulk", "example.org", "slow.example", settings), "*") == 0);
    MUST(strstr(connect_event("slow.example", " 0 192.0.2.1 25"), "no slot") != NULL);
}

static void test_late_rate(void **state) {
    (void)state;
    set("waiters=2 wait=600");
    assert_true(in_child(late_rate));
    set("waiters=0 wait=600");
    assert_true(in_child(late_rate));
    assert_int_equal(*logged, 2);
}

/* A real connection that is passed on: the slot lasts as long as the process that got it. */
static int server, ready[2], end[2];

static void pass_connection(void) {
    struct sockaddr_in to = {0};
    struct sockaddr_in from = {0};
    socklen_t size = sizeof to;
    char ends[128];
    MUST(getsockname(server, (struct sockaddr *)&to, &size) == 0);
    (void)snprintf(ends, sizeof ends, " 0 127.0.0.1 %d", ntohs(to.sin_port));
    MUST(strcmp(connect_event("one.example", ends), "") == 0);
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    MUST(connect(fd, (struct sockaddr *)&to, sizeof to) == 0);
    MUST(getsockname(fd, (struct sockaddr *)&from, &size) == 0);
    pid_t next = fork();
    if (next == 0) {
        /* As Exim's: another program, that has the socket as its standard input. */
        (void)dup2(fd, 0);
        (void)dup2(end[0], 3);
        (void)close(fd);
        (void)execl("/bin/sh", "sh", "-c", "read end <&3", (char *)NULL);
        _exit(1);
    }
    (void)close(fd);
    (void)snprintf(ends, sizeof ends, "127.0.0.1 %d 127.0.0.1 %d", ntohs(from.sin_port),
                   ntohs(to.sin_port));
    MUST(strcmp(close_event("one.example", ends), "") == 0);
    MUST(in_use("one.example") == 1);
    MUST(write(ready[1], "x", 1) == 1);
}

/* The receiver counts a connection until it has closed it, too. */
static void close_late(void) {
    char byte;
    const int fd = accept(server, NULL, NULL);
    MUST(fd >= 0 && read(fd, &byte, 1) == 0); /* the sender has closed it */
    (void)usleep(100000);
    MUST(in_use("one.example") == 1);
    _exit(close(fd));
}

static void close_first(void) {
    struct sockaddr_in to = {0};
    struct sockaddr_in from = {0};
    socklen_t size = sizeof to;
    int status = 0;
    char ends[128];
    const pid_t receiver = fork(); /* first, so that it does not inherit what keeps the slot */
    if (receiver == 0) {
        close_late();
    }
    MUST(getsockname(server, (struct sockaddr *)&to, &size) == 0);
    (void)snprintf(ends, sizeof ends, " 0 127.0.0.1 %d", ntohs(to.sin_port));
    MUST(strcmp(connect_event("one.example", ends), "") == 0);
    const int fd = socket(AF_INET, SOCK_STREAM, 0);
    MUST(connect(fd, (struct sockaddr *)&to, sizeof to) == 0);
    MUST(getsockname(fd, (struct sockaddr *)&from, &size) == 0);
    (void)close(fd);
    (void)snprintf(ends, sizeof ends, "127.0.0.1 %d 127.0.0.1 %d", ntohs(from.sin_port),
                   ntohs(to.sin_port));
    MUST(strcmp(close_event("one.example", ends), "") == 0);
    MUST(in_use("one.example") == 0);
    MUST(waitpid(receiver, &status, 0) == receiver && status == 0);
}

static void try_one(void) {
    MUST(strcmp(connect_event("one.example", " 0 192.0.2.1 25"), "") == 0);
}

static void test_passed_on(void **state) {
    struct sockaddr_in any = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    char byte;
    (void)state;
    need_sock_diag();
    server = socket(AF_INET, SOCK_STREAM, 0);
    assert_int_equal(bind(server, (struct sockaddr *)&any, sizeof any), 0);
    assert_int_equal(listen(server, 5), 0);
    assert_true(in_child(close_first));
    assert_int_equal(pipe(ready) | pipe(end), 0);
    assert_true(in_child(pass_connection)); /* has ended */
    assert_int_equal(read(ready[0], &byte, 1), 1);
    assert_false(in_child(try_one)); /* it waits for 0.2 s, and reaps dead processes */
    assert_int_equal(in_use("one.example"), 1);
    assert_int_equal(write(end[1], "\n", 1), 1);
    while (!in_child(try_one)) {
        (void)usleep(1000); /* the test's time limit is the bound */
    }
    for (int i = 0; i < 2; i++) {
        (void)close(ready[i]);
        (void)close(end[i]);
    }
    (void)close(server);
}

static void without_segment(void) {
    bool held = strstr(settings, "missing=hold") != NULL;
    MUST((strcmp(connect_event("one.example", " 0 192.0.2.1 25"), "") != 0) == held);
    MUST((strcmp(CALL(hold, "b", "d", "h", settings), "*") == 0) == held);
    (void)close_event("one.example", "192.0.2.9 40000 192.0.2.1 25");
}

static void test_missing(void **state) {
    (void)state;
    for (int i = 0; i < 2; i++) {
        *logged = 0;
        (void)snprintf(settings, sizeof settings, "directory=%s mark=%s/mark missing=%s", folder,
                       folder, i ? "hold" : "deliver");
        for (int process = 0; process < 5; process++) {
            assert_true(in_child(without_segment));
        }
        assert_int_equal(*logged, 1);
        (void)unlink(path("mark"));
    }
}

static void held_back(void) {
    MUST(strcmp(CALL(hold, "bulk", "example.org", "one.example", settings), "*") == 0);
    MUST(strcmp(connect_event("one.example", " 0 192.0.2.1 25"), "") != 0);
}

static void held_back_from_others(void) {
    MUST(setgid(65534) == 0 && setuid(65534) == 0);
    held_back();
}

static void write_file(const char *name, const char *text) {
    FILE *file = fopen(path(name), "w");
    assert_non_null(file);
    assert_true(fputs(text, file) >= 0);
    assert_int_equal(fclose(file), 0);
}

/* missing=deliver is for hosts without a segment and a configuration. Here, limits may be in force,
 * so mail waits, and the log has each reason once. */
static void test_unusable(void **state) {
    (void)state;
    set("missing=deliver");
    assert_true(in_child(try_one)); /* creates the segment */
    if (geteuid() == 0) {
        assert_int_equal(chmod(path("slotshare.seg"), 0600), 0);
        assert_int_equal(chmod(folder, 0755), 0);
        assert_true(in_child(held_back_from_others));
        assert_int_equal(*logged, 1);
    }
    *logged = 0;
    (void)snprintf(settings, sizeof settings, "directory=%s missing=deliver mark=%s/mark", folder,
                   folder);
    write_file("slotshare.seg", "this is not a segment");
    assert_true(in_child(held_back));
    assert_true(in_child(held_back));
    assert_int_equal(*logged, 1);
    assert_int_equal(unlink(path("slotshare.seg")), 0);
    write_file("bad", "nonsense\n");
    (void)snprintf(settings, sizeof settings,
                   "directory=%s config=%s/bad missing=deliver mark=%s/mark", folder, folder,
                   folder);
    assert_true(in_child(held_back));
    assert_true(in_child(held_back));
    assert_int_equal(*logged, 2); /* another reason */
    assert_int_equal(unlink(path("bad")), 0);
}

static void test_back_again(void **state) {
    char text[600];
    (void)state;
    (void)snprintf(settings, sizeof settings, "directory=%s mark=%s/mark", folder, folder);
    assert_true(in_child(without_segment));
    (void)snprintf(text, sizeof text, "mark=%s/mark", folder);
    set(text);
    assert_true(in_child(try_one));
    assert_int_equal(*logged, 1); /* not yet: it may come and go */
    const struct timespec long_ago[2] = {{.tv_sec = 1000000000}, {.tv_sec = 1000000000}};
    assert_int_equal(utimensat(AT_FDCWD, path("mark"), long_ago, 0), 0);
    assert_true(in_child(try_one));
    assert_true(in_child(try_one));
    assert_int_equal(*logged, 2); /* gone, and there again */
    assert_int_equal(access(path("mark"), F_OK), -1);
}

static unsigned seed;

static unsigned draw(unsigned below) {
    seed = seed * 1103515245U + 12345U;
    return (seed >> 16) % below;
}

/* Words that mean something, whole or broken, and bytes that mean nothing. */
static void random_text(char *text, size_t size) {
    static const char *const words[] = {"tcp:connect",
                                        "tcp:close",
                                        "msg:host:defer",
                                        "bulk",
                                        "example.org",
                                        "one.example",
                                        " 0 192.0.2.1 25",
                                        "192.0.2.9 40000 192.0.2.1 25",
                                        "::1 1 ::1 99999",
                                        "wait=0",
                                        "wait=-1",
                                        "waiters=nan",
                                        "missing=hold",
                                        "name=../../x",
                                        "mark=./",
                                        "\n",
                                        " ",
                                        "=",
                                        "%n%s",
                                        ""};
    size_t length = 0;
    text[0] = '\0';
    for (unsigned parts = draw(5); parts > 0; parts--) {
        if (draw(4)) {
            const char *word = words[draw(sizeof words / sizeof words[0])];
            (void)snprintf(text + length, size - length, "%s", word);
        } else {
            for (unsigned more = draw(2000); more > 0 && length < size - 1; more--) {
                text[length++] = (char)(1 + draw(255));
            }
            text[length] = '\0';
        }
        length = strlen(text);
    }
}

static void random_calls(void) {
    exim_function *const all[] = {hold, event, event, event, begin, retry_ip, refused};
    enum { ARGUMENTS = 8, BYTES = 16384 };
    static char text[ARGUMENTS][BYTES];
    for (int i = 0; i < 400; i++) {
        unsigned char *argv[ARGUMENTS];
        unsigned char *yield = NULL;
        int argc = (int)draw(ARGUMENTS + 1);
        exim_function *function = all[draw(sizeof all / sizeof all[0])];
        for (int a = 0; a < ARGUMENTS; a++) {
            random_text(text[a], BYTES);
            argv[a] = (unsigned char *)text[a];
        }
        if (draw(2)) {
            (void)snprintf(text[function == hold ? 3 : 5], BYTES, "%s wait=0", settings);
        }
        MUST(function(&yield, argc, argv) == 0 && yield != NULL && strlen((char *)yield) < 100000);
    }
}

static void test_arguments(void **state) {
    (void)state;
    assert_int_equal(chdir(folder), 0); /* should a name lead somewhere */
    for (seed = 1; seed < 60000; seed += 1000) {
        if (!in_child(random_calls)) {
            fail_msg("a process ended badly: seed %u", seed);
        }
    }
}

/* Another process damages the segment while this one works with it. */
static void damage(void) {
    struct stat stat;
    int fd = open(path("slotshare.seg"), O_RDWR | O_CLOEXEC);
    MUST(fd >= 0 && fstat(fd, &stat) == 0);
    if (draw(3) == 0) {
        MUST(ftruncate(fd, (off_t)draw((unsigned)stat.st_size)) == 0);
    } else {
        for (unsigned n = 1 + draw(200); n > 0; n--) {
            uint64_t junk = draw(2) ? (uint64_t)draw(65536) << draw(48) : ~0ULL * draw(2);
            /* mostly where there is something: the header, and the first of each table */
            off_t at = draw(2) ? (off_t)draw(65536) : (off_t)draw((unsigned)stat.st_size);
            MUST(pwrite(fd, &junk, sizeof junk, at) == (ssize_t)sizeof junk);
        }
    }
    (void)close(fd);
}

static void work_on_damaged(void) {
    static const char ends[] = " 0 192.0.2.1 25";
    (void)CALL(begin, "");
    (void)connect_event("one.example", ends);
    (void)connect_event("two.example", ends);
    damage();
    for (int i = 0; i < 3; i++) {
        (void)CALL(hold, "bulk", "example.org", "one.example two.example", settings);
        (void)connect_event("two.example", ends);
        (void)close_event("two.example", "192.0.2.9 40000 192.0.2.1 25");
        (void)connect_event("three.example", ends);
        pid_t pid = fork(); /* Exim forks again and again */
        if (pid == 0) {
            (void)connect_event("one.example", ends);
            _exit(0);
        }
        int status = 0;
        MUST(waitpid(pid, &status, 0) == pid && WIFEXITED(status));
    }
}

static void test_damage(void **state) {
    (void)state;
    for (unsigned i = 1; i <= 60; i++) {
        remove_segment();
        seed = i * 7919;
        set("waiters=0 wait=0.001");
        if (!in_child(work_on_damaged)) {
            fail_msg("a process ended badly: damage %u", i);
        }
    }
}

static exim_function *find(void *module, const char *name) {
    void *found = dlsym(module, name);
    exim_function *function = NULL;
    assert_non_null(found);
    memcpy(&function, &found, sizeof function); /* ISO C has no cast for this */
    return function;
}

static int set_up(void **state) {
    char name[512];
    const char *build = getenv("SLOTSHARE_BUILD");
    (void)state;
    (void)snprintf(name, sizeof name, "%s/lib/slotshare-exim.so", build != NULL ? build : ".");
    void *module = dlopen(name, RTLD_NOW); /* as Exim does */
    if (module == NULL || mkdtemp(folder) == NULL) {
        (void)fprintf(stderr, "%s\n", module != NULL ? folder : dlerror());
        return 1;
    }
    hold = find(module, "slotshare_hold");
    event = find(module, "slotshare_event");
    begin = find(module, "slotshare_begin");
    retry_ip = find(module, "slotshare_retry_ip");
    refused = find(module, "slotshare_retry_pattern");
    pending = find(module, "slotshare_pending");
    FILE *conf = fopen(path("conf"), "we");
    if (conf == NULL) {
        return 1;
    }
    (void)fputs("[node]\ncounters = 64\nowners = 64\nslots = 64\n"
                "[host \"one.example\"]\ncluster_max_outbound_connections = 1\n"
                "[host \"two.example\"]\ncluster_max_outbound_connections = 2\n"
                "[host \"slow.example\"]\ncluster_outbound_throttle_messages = 5/3600\n"
                "[host \"fast.example\"]\ncluster_outbound_throttle_connections = 10000\n",
                conf);
    (void)fclose(conf);
    return 0;
}

static int tear_down(void **state) {
    char command[600];
    (void)state;
    (void)snprintf(command, sizeof command, "rm -rf '%s'", folder);
    return chdir("/") | system(command);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_take_and_give, fresh),
        cmocka_unit_test_setup(test_report_refusals, fresh),
        cmocka_unit_test_setup(test_refusal, fresh),
        cmocka_unit_test_setup(test_many_names, fresh),
        cmocka_unit_test_setup(test_deferral, fresh),
        cmocka_unit_test_setup(test_order, fresh),
        cmocka_unit_test_setup(test_children, fresh),
        cmocka_unit_test_setup(test_overflow, fresh),
        cmocka_unit_test_setup(test_passed_on, fresh),
        cmocka_unit_test_setup(test_returned, fresh),
        cmocka_unit_test_setup(test_late_rate, fresh),
        cmocka_unit_test_setup(test_missing, fresh),
        cmocka_unit_test_setup(test_unusable, fresh),
        cmocka_unit_test_setup(test_back_again, fresh),
        cmocka_unit_test_setup(test_arguments, fresh),
        cmocka_unit_test_setup(test_damage, fresh),
    };
    static int *shared;
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (shared == MAP_FAILED) {
        return 1;
    }
    logged = shared;
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
