/* SPDX-License-Identifier: MIT */
/* Real sockets on the loopback interface, plain TCP. */
#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

#include "bridge/net/probe.h"
#include "bridge/net/publisher_conn.h"
#include "tests/limiter/bridge/net_support.h"

/* Every member receives the messages of every other, under the right name. */
static void everybody_is_heard(void **state) {
    struct cluster *cluster = *state;
    for (uint32_t i = 0; i < 3; i++) {
        cluster_open(cluster, i);
    }
    for (uint32_t from = 0; from < 3; from++) {
        for (uint32_t to = 0; to < 3; to++) {
            char text[32];
            (void)snprintf(text, sizeof text, "from %u", from);
            if (from != to) {
                expect_heard(cluster, from, to, text);
            }
        }
    }
    struct net_message message;
    assert_int_equal(net_member_fd(cluster->net[1], 2), -1); /* there are only 0 and 1 */
    assert_false(net_receive(cluster->net[1], 2, now_ms(), &message));
    assert_true(net_member_is_connected(cluster->net[1], 0));
    assert_true(net_member_is_connected(cluster->net[1], 1));
    assert_false(net_member_is_connected(cluster->net[1], 2));
    assert_int_equal(net_listen_port(cluster->net[1]), cluster->port[1]);
    expect_logged(cluster, 1, "event=member_connected member=m0");
}

/* A member that ends and starts again is connected again. */
static void comes_back(void **state) {
    struct cluster *cluster = *state;
    cluster_open(cluster, 0);
    cluster_open(cluster, 1);
    expect_heard(cluster, 0, 1, "before");
    cluster_close(cluster, 0);
    expect_logged(cluster, 1, "event=member_disconnected member=m0");
    expect_logged(cluster, 1, "event=member_unreachable member=m0");
    expect_logged(cluster, 1, "connection refused: no bridge runs there");
    cluster_open(cluster, 0);
    expect_heard(cluster, 0, 1, "after");
}

/* The largest message arrives completely, and a larger one is not sent. */
static void sizes(void **state) {
    struct cluster *cluster = *state;
    cluster_open(cluster, 0);
    cluster_open(cluster, 1);
    expect_heard(cluster, 0, 1, "hello");
    uint8_t *bytes = malloc(NET_MESSAGE_MAX + 1);
    assert_non_null(bytes);
    for (size_t i = 0; i <= NET_MESSAGE_MAX; i++) {
        bytes[i] = (uint8_t)(i * 31);
    }
    assert_int_equal(net_publish(cluster->net[0], bytes, NET_MESSAGE_MAX + 1), -1);
    assert_int_equal(net_publish(cluster->net[0], bytes, NET_MESSAGE_MAX), 0);
    struct net_message message = {0};
    for (uint64_t end = now_ms() + 30000; now_ms() < end; pause_ms(2)) {
        cluster_maintain(cluster);
        if (net_receive(cluster->net[1], 0, now_ms(), &message) && message.size > 100) {
            break;
        }
    }
    assert_int_equal(message.size, NET_MESSAGE_MAX);
    assert_memory_equal(message.bytes, bytes, NET_MESSAGE_MAX);
    free(bytes);
}

/* Return the private memory of this process, in kB. The sanitizers keep freed memory. */
static long memory_kb(void) {
    char line[256];
    long kb = 0;
    FILE *status = fopen("/proc/self/status", "re");
    assert_non_null(status);
    while (fgets(line, sizeof line, status) != NULL) {
        if (strncmp(line, "RssAnon:", 8) == 0) {
            kb = strtol(line + 8, NULL, 10);
        }
    }
    assert_int_equal(fclose(status), 0);
    return kb;
}

#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
static const long memory_max_kb = LONG_MAX;
#else
static const long memory_max_kb = 16384; /* 80 MB are published */
#endif

/* A member that does not read loses old messages and gets the newest. The memory for it is
 * limited. */
static void slow_reader(void **state) {
    struct cluster *cluster = *state;
    enum { COUNT = 20000, SIZE = 4096 };
    cluster_open(cluster, 0);
    cluster_open(cluster, 1);
    expect_heard(cluster, 0, 1, "hello");
    uint8_t *bytes = calloc(1, SIZE);
    assert_non_null(bytes);
    const long before = memory_kb();
    for (uint32_t i = 0; i < COUNT; i++) {
        memcpy(bytes, &i, sizeof i);
        assert_int_equal(net_publish(cluster->net[0], bytes, SIZE), 0);
    }
    free(bytes);
    assert_true(memory_kb() - before < memory_max_kb);
    uint32_t heard = 0;
    uint32_t last = 0;
    struct net_message message;
    for (uint64_t end = now_ms() + 30000; now_ms() < end && last != COUNT - 1; pause_ms(1)) {
        cluster_maintain(cluster);
        while (net_receive(cluster->net[1], 0, now_ms(), &message)) {
            if (message.size != SIZE) {
                continue;
            }
            memcpy(&last, message.bytes, sizeof last);
            heard++;
        }
    }
    assert_int_equal(last, COUNT - 1);
    assert_in_range(heard, 1, COUNT - 1);
}

/* Read from a connection to a member of the cluster. */
static void read_all(struct cluster *cluster, int fd, uint8_t *bytes, size_t size) {
    while (size > 0) {
        struct pollfd unread = {.fd = fd, .events = POLLIN};
        cluster_maintain(cluster);
        if (poll(&unread, 1, 10) == 0) {
            continue;
        }
        ssize_t got = recv(fd, bytes, size, 0);
        assert_true(got > 0);
        bytes += got;
        size -= (size_t)got;
    }
}

enum { NUMBERED_MAX = 100000, PATTERN = 251 };

/* A short message with a number. It must be cheap with any sanitizer on any machine, because the
 * kernel closes a connection after 30 seconds without reading (the publisher's
 * TCP_USER_TIMEOUT). */
static size_t numbered(uint32_t number, uint8_t bytes[NUMBERED_MAX]) {
    static uint8_t pattern[NUMBERED_MAX + PATTERN];
    if (pattern[1] == 0) {
        for (size_t i = 0; i < sizeof pattern; i++) {
            pattern[i] = (uint8_t)(i % PATTERN);
        }
    }
    const size_t size = sizeof number + (size_t)number * 7919 % (NUMBERED_MAX - sizeof number);
    memcpy(bytes, &number, sizeof number);
    memcpy(bytes + sizeof number, pattern + number % PATTERN, size - sizeof number);
    return size;
}

/* A slow member gets only complete messages, in order, wherever its connection was full. */
static void slow_reader_by_hand(void **state) {
    struct cluster *cluster = *state;
    static const uint8_t subscriber[8] = {0, 'S', 'P', 0, 0, 33, 0, 0};
    static const uint8_t publisher[8] = {0, 'S', 'P', 0, 0, 32, 0, 0};
    static uint8_t sent[NUMBERED_MAX], got[NUMBERED_MAX];
    enum { COUNT = 1000 };
    uint8_t header[8];
    uint32_t heard = 0;
    uint32_t last = 0;
    cluster_open(cluster, 0);
    int fd = connect_port(cluster->port[0]);
    assert_int_equal(send(fd, subscriber, sizeof subscriber, MSG_NOSIGNAL), sizeof subscriber);
    read_all(cluster, fd, header, sizeof header);
    assert_memory_equal(header, publisher, sizeof header);
    for (uint32_t i = 1; i <= COUNT; i++) { /* 50 MB */
        assert_int_equal(net_publish(cluster->net[0], sent, numbered(i, sent)), 0);
    }
    for (; last != COUNT; heard++) {
        uint64_t size = 0;
        uint32_t number;
        read_all(cluster, fd, header, sizeof header);
        for (unsigned i = 0; i < sizeof header; i++) {
            size = size << 8 | header[i];
        }
        assert_in_range(size, sizeof number, NUMBERED_MAX);
        read_all(cluster, fd, got, (size_t)size);
        memcpy(&number, got, sizeof number);
        assert_in_range(number, last + 1, COUNT);
        assert_int_equal(size, numbered(number, sent));
        assert_memory_equal(got, sent, (size_t)size);
        last = number;
    }
    assert_in_range(heard, CONNECTION_QUEUE, COUNT - 1);
    close(fd);
}

/* Replace m0 by a socket of the test, and let m1 connect to it. @return that socket */
static int be_member(struct cluster *cluster) {
    int listener = listen_port(&cluster->port[0]);
    (void)snprintf(cluster->conf[1].member[0].url, CONF_URL_MAX, "tcp://127.0.0.1:%u",
                   cluster->port[0]);
    cluster_open(cluster, 1);
    return listener;
}

/* Accept the next connection of m1, and send the greeting. */
static int greet_subscriber(int listener) {
    static const uint8_t publisher[8] = {0, 'S', 'P', 0, 0, 32, 0, 0};
    int fd = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
    assert_true(fd >= 0);
    (void)send(fd, publisher, sizeof publisher, MSG_NOSIGNAL);
    return fd;
}

/* Greet until m1 is connected. With nng 1.5.2, it can give up an attempt that takes long. */
static int connect_subscriber(int listener, const struct net *net, uint32_t index) {
    struct pollfd next = {.fd = listener, .events = POLLIN};
    int fd = greet_subscriber(listener);
    while (!net_member_is_connected(net, index)) {
        if (poll(&next, 1, 1) == 1) {
            close(fd);
            fd = greet_subscriber(listener);
        }
    }
    return fd;
}

enum { LOOK_MS = 500 }; /* interval of net_maintain_connections(), as in the daemon */

/* A silent connection is replaced by a new one, unless this process did not read it. */
static void silent_member(void **state) {
    struct cluster *cluster = *state;
    uint8_t header[8];
    int listener = be_member(cluster);
    int first = greet_subscriber(listener);
    expect_logged(cluster, 1, "event=member_connected member=m0");
    assert_int_equal(read(first, header, sizeof header), sizeof header);
    uint64_t now = now_ms() + 60000; /* as if this process had been stopped for a minute */
    net_maintain_connections(cluster->net[1], now);
    assert_true(net_member_is_connected(cluster->net[1], 0));
    char *log = cluster_log(cluster, 1);
    assert_null(strstr(log, "member_silent"));
    free(log);
    for (const uint64_t end = now + NET_SILENT_MS; now < end; now += LOOK_MS) {
        assert_int_equal(recv(first, header, 1, MSG_DONTWAIT), -1); /* still there */
        net_maintain_connections(cluster->net[1], now);
    }
    net_maintain_connections(cluster->net[1], now);
    log = cluster_log(cluster, 1);
    assert_non_null(strstr(log, "event=member_silent member=m0"));
    free(log);
    int second = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
    assert_true(second >= 0);
    assert_int_equal(read(first, header, sizeof header), 0); /* closed */
    close(first);
    close(second);
    close(listener);
}

enum { SOME = 20, BEGUN = 10 };

/* Send SOME messages, and the beginning of another one. */
static void send_some(int fd) {
    uint8_t bytes[SOME * (8 + SOME) + 8 + BEGUN] = {0};
    size_t used = 0;
    for (size_t size = 1; size <= SOME; size++) {
        bytes[used + 7] = (uint8_t)size;
        used += 8 + size;
    }
    bytes[used + 7] = 2 * BEGUN;
    used += 8 + BEGUN;
    assert_int_equal(send(fd, bytes, used, MSG_NOSIGNAL), used);
}

/* If a member becomes silent in the middle of a message, there is a new connection, each time.
 * Unread messages do not count as silence. nng 1.5.2 may never end a connection that is closed
 * while it receives messages. */
static void silent_in_a_message(void **state) {
    enum { ROUNDS = 40 };
    struct cluster *cluster = *state;
    int listener = be_member(cluster);
    struct net *net = cluster->net[1];
    uint64_t now = now_ms();
    for (unsigned round = 0; round < ROUNDS; round++) {
        struct net_message message = {0};
        int fd = connect_subscriber(listener, net, 0);
        net_maintain_connections(net, now);
        send_some(fd);
        struct pollfd unread = {.fd = net_member_fd(net, 0), .events = POLLIN};
        assert_int_equal(poll(&unread, 1, 30000), 1);
        for (const uint64_t end = now + NET_SILENT_MS + NET_SILENT_MS; now <= end; now += LOOK_MS) {
            net_maintain_connections(net, now);
        }
        assert_true(net_member_is_connected(net, 0));
        while (message.size != SOME) {
            if (!net_receive(net, 0, now, &message)) {
                pause_ms(1);
            }
        }
        pause_ms(
            20); /* nng has read all that there is of the next message, so it is really silent */
        for (const uint64_t end = now + NET_SILENT_MS + LOOK_MS; now <= end; now += LOOK_MS) {
            net_maintain_connections(net, now);
        }
        while (net_member_is_connected(net, 0)) { /* the next connection has no greeting yet */
            pause_ms(1);
        }
        close(fd);
        assert_false(net_needs_process_restart(net));
    }
    close(listener);
}

/* A removed member is not received from or connected to again. If it is added again while its
 * connection exists, that one is used. */
static void removed_member(void **state) {
    enum { QUIET_MS = 2 * NET_RECONNECT_MAX_MS + 500 };
    struct cluster *cluster = *state;
    struct net_message message;
    char error[512] = "";
    uint32_t index = 9;
    int listener = be_member(cluster);
    int fd = greet_subscriber(listener);
    struct net *net = cluster->net[1];
    const struct conf_member *member = &cluster->conf[1].member[0];
    expect_logged(cluster, 1, "event=member_connected member=m0");
    net_remove_member(net, 0);
    assert_false(net_member_is_connected(net, 0));
    assert_int_equal(net_member_fd(net, 0), -1);
    send_some(fd);
    net_maintain_connections(net, now_ms());
    assert_int_equal(net_add_member(net, member, &index, error, sizeof error), 0);
    assert_int_equal(index, 0);
    assert_true(net_member_is_connected(net, 0));
    while (net_receive(net, 0, now_ms(), &message)) {
        ;
    }
    net_remove_member(net, 0);
    close(fd);
    /* Wait longer than a link pauses between two attempts. One attempt may have started before. */
    assert_int_equal(fcntl(listener, F_SETFL, O_NONBLOCK), 0);
    uint64_t last = now_ms();
    for (const uint64_t end = last + 30000; now_ms() < last + QUIET_MS; pause_ms(5)) {
        assert_true(now_ms() < end);
        net_maintain_connections(net, now_ms());
        fd = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
        if (fd >= 0) {
            close(fd);
            last = now_ms();
        }
    }
    assert_int_equal(fcntl(listener, F_SETFL, 0), 0);
    assert_int_equal(net_add_member(net, member, &index, error, sizeof error), 0);
    fd = greet_subscriber(listener);
    while (!net_member_is_connected(net, index)) {
        pause_ms(1);
    }
    close(fd);
    close(listener);
}

/* An attempt is not interrupted when its member is removed, because that can crash nng 1.10. Its
 * connection is refused instead. */
static void removed_while_dialing(void **state) {
    static const uint8_t publisher[8] = {0, 'S', 'P', 0, 0, 32, 0, 0};
    struct cluster *cluster = *state;
    uint8_t header[8];
    const int listener = be_member(cluster);
    struct pollfd attempt = {.fd = accept4(listener, NULL, NULL, SOCK_CLOEXEC), .events = POLLIN};
    assert_int_equal(recv(attempt.fd, header, sizeof header, MSG_WAITALL), sizeof header);
    net_remove_member(cluster->net[1], 0);
    net_maintain_connections(cluster->net[1], now_ms());
    assert_int_equal(poll(&attempt, 1, 200), 0);
    assert_int_equal(send(attempt.fd, publisher, sizeof publisher, MSG_NOSIGNAL), sizeof publisher);
    assert_int_equal(read(attempt.fd, header, sizeof header), 0);
    close(attempt.fd);
    close(listener);
}

static void port_in_use(void **state) {
    struct cluster *cluster = *state;
    char error[512] = "";
    struct net *net = NULL;
    cluster_open(cluster, 0);
    assert_int_equal(net_open(&net, &cluster->conf[0], &cluster->log[0], error, sizeof error),
                     NET_LATER);
    assert_null(net);
    assert_non_null(strstr(error, "cannot listen on tcp://127.0.0.1:"));
    assert_non_null(strstr(error, "the port is in use"));
}

static void not_our_address(void **state) {
    struct cluster *cluster = *state;
    char error[512] = "";
    struct net *net = NULL;
    (void)snprintf(cluster->conf[0].listen, sizeof cluster->conf[0].listen,
                   "tcp://192.0.2.1:7946"); /* an address of no machine (RFC 5737) */
    assert_int_equal(net_open(&net, &cluster->conf[0], &cluster->log[0], error, sizeof error),
                     NET_LATER);
    assert_non_null(strstr(error, "cannot listen on tcp://192.0.2.1:7946"));
    assert_non_null(strstr(error, "not an address of this machine"));
}

/* [node] listen wins over the member's URL. */
static void own_listen(void **state) {
    struct cluster *cluster = *state;
    (void)snprintf(cluster->conf[0].listen, sizeof cluster->conf[0].listen, "tcp://127.0.0.1:0");
    cluster_open(cluster, 0);
    assert_int_not_equal(net_listen_port(cluster->net[0]), cluster->port[0]);
    close(connect_port(net_listen_port(cluster->net[0])));
}

static unsigned count_descriptors(void) {
    unsigned count = 0;
    DIR *directory = opendir("/proc/self/fd");
    assert_non_null(directory);
    while (readdir(directory) != NULL) {
        count++;
    }
    assert_int_equal(closedir(directory), 0);
    return count;
}

/* Members come and go, each time with new names. Other threads close the descriptors of a removed
 * one. On a busy machine they can fall behind until the process has none left, so wait for them. */
static void many_names(void **state) {
    enum { UNCLOSED_MAX = 50 };
    struct cluster *cluster = *state;
    struct conf_member member = {0};
    char error[512] = "";
    cluster_open(cluster, 0);
    const unsigned before = count_descriptors();
    memcpy(member.url, cluster->conf[0].member[1].url, sizeof member.url);
    for (unsigned i = 0; i < 1100; i++) {
        uint32_t index;
        (void)snprintf(member.name, sizeof member.name, "new%u", i);
        if (net_add_member(cluster->net[0], &member, &index, error, sizeof error) != 0) {
            fail_msg("net_add: %s", error);
        }
        net_remove_member(cluster->net[0], index);
        net_maintain_connections(cluster->net[0], now_ms());
        for (const uint64_t end = now_ms() + 30000; count_descriptors() > before + UNCLOSED_MAX;) {
            assert_true(now_ms() < end);
            pause_ms(1);
        }
    }
}

/* Unauthenticated peers that send invalid data, or open many connections, do not affect the
 * members. */
static void strangers(void **state) {
    struct cluster *cluster = *state;
    static const uint8_t subscriber[8] = {0, 'S', 'P', 0, 0, 33, 0, 0};
    enum { COUNT = 300 }; /* more than PLAIN_CONNECTIONS_MAX */
    int fd[COUNT];
    cluster_open(cluster, 0);
    cluster_open(cluster, 1);
    expect_heard(cluster, 0, 1, "hello");
    for (unsigned i = 0; i < COUNT; i++) {
        fd[i] = connect_port(cluster->port[0]);
        const void *bytes = i % 10 != 0 ? (const void *)subscriber : "GET / HTTP/1.0\r\n\r\n";
        assert_int_equal(send(fd[i], bytes, 8, MSG_NOSIGNAL), 8);
        cluster_maintain(cluster);
    }
    expect_heard(cluster, 0, 1, "still there");
    expect_logged(cluster, 0, "event=connection_refused from=127.0.0.1 code=too-many");
    for (unsigned i = 0; i < COUNT; i++) {
        close(fd[i]);
    }
    /* When they have disconnected, there is room again. */
    cluster_open(cluster, 2);
    expect_heard(cluster, 0, 2, "room");
}

/* A stranger that sends more than a greeting is refused, also if all of it arrives at once. */
static void too_much_at_once(void **state) {
    struct cluster *cluster = *state;
    cluster_open(cluster, 0);
    const int fd = connect_port(cluster->port[0]);
    assert_int_equal(send(fd, "\0SP\0\0\x21\0\0more", 12, MSG_NOSIGNAL), 12);
    expect_logged(cluster, 0, "event=connection_refused from=127.0.0.1 code=not-a-bridge");
    close(fd);
}

/* A probe closes its connection even if nobody fetches its result. */
static void forgotten_probe(void **state) {
    (void)state;
    uint16_t port;
    const int listener = listen_port(&port);
    struct conf_member member = {.name = "m0"};
    (void)snprintf(member.url, sizeof member.url, "tcp://127.0.0.1:%u", port);
    struct net_probe *probe = net_probe_start(&member, NULL);
    assert_non_null(probe);

    const int fd = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
    assert_int_equal(send(fd, connection_publisher_greeting, CONNECTION_HEADER, MSG_NOSIGNAL),
                     CONNECTION_HEADER);
    assert_int_equal(poll(&(struct pollfd){.fd = fd, .events = POLLRDHUP}, 1, 30000), 1);
    net_probe_free(probe);
    close(fd);
    close(listener);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        CLUSTER_TEST(everybody_is_heard, "tcp"),
        CLUSTER_TEST(comes_back, "tcp"),
        CLUSTER_TEST(sizes, "tcp"),
        CLUSTER_TEST(slow_reader, "tcp"),
        CLUSTER_TEST(slow_reader_by_hand, "tcp"),
        CLUSTER_TEST(silent_member, "tcp"),
        CLUSTER_TEST(silent_in_a_message, "tcp"),
        CLUSTER_TEST(removed_member, "tcp"),
        CLUSTER_TEST(removed_while_dialing, "tcp"),
        CLUSTER_TEST(port_in_use, "tcp"),
        CLUSTER_TEST(not_our_address, "tcp"),
        CLUSTER_TEST(own_listen, "tcp"),
        CLUSTER_TEST(strangers, "tcp"),
        CLUSTER_TEST(too_much_at_once, "tcp"),
        CLUSTER_TEST(many_names, "tcp"),
        cmocka_unit_test(forgotten_probe),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
