/* SPDX-License-Identifier: MIT */
#include "tests/limiter/bridge/net_support.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

enum { PATIENCE_MS = 120000 }; /* a lost dialer takes a probe, and they are 15 s apart */

uint64_t now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

void pause_ms(unsigned ms) {
    struct timespec pause = {.tv_sec = ms / 1000, .tv_nsec = (long)(ms % 1000) * 1000000};
    nanosleep(&pause, NULL);
}

static struct sockaddr_in loopback(uint16_t port) {
    return (struct sockaddr_in){.sin_family = AF_INET,
                                .sin_port = htons(port),
                                .sin_addr = {.s_addr = htonl(INADDR_LOOPBACK)}};
}

/* While it is open, the kernel gives its port to nobody else, but a bridge can listen there. */
static int reserve_port(uint16_t *port) {
    struct sockaddr_in address = loopback(0);
    socklen_t size = sizeof address;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_true(fd >= 0);
    assert_return_code(bind(fd, (struct sockaddr *)&address, size), 0);
    assert_return_code(setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int)), 0);
    assert_return_code(getsockname(fd, (struct sockaddr *)&address, &size), 0);
    *port = ntohs(address.sin_port);
    return fd;
}

int listen_port(uint16_t *port) {
    const int fd = reserve_port(port);
    assert_return_code(listen(fd, 16), 0);
    return fd;
}

int connect_port(uint16_t port) {
    struct sockaddr_in address = loopback(port);
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_true(fd >= 0);
    assert_return_code(connect(fd, (struct sockaddr *)&address, sizeof address), 0);
    return fd;
}

static void run(const char *format, ...) __attribute__((format(printf, 1, 2)));
static void run(const char *format, ...) {
    char command[2048];
    va_list arguments;
    va_start(arguments, format);
    int length = vsnprintf(command, sizeof command, format, arguments); /* NOLINT: false alarm */
    va_end(arguments);
    assert_in_range(length, 1, sizeof command - 1);
    int status = system(command); /* NOLINT(cert-env33-c): constant commands in our own directory */
    if (status != 0) {
        fail_msg("status %d of: %s", status, command);
    }
}

void make_ca(const struct cluster *cluster, const char *ca) {
    run("cd %s && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes "
        "-keyout %s.key -out %s.crt -days 2 -subj /CN=%s 2>openssl.log || "
        "{ cat openssl.log >&2; false; }",
        cluster->directory, ca, ca, ca);
}

void make_certificate(const struct cluster *cluster, const char *ca, const char *file,
                      const char *name) {
    run("cd %s && openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes "
        "-keyout %s.key -out %s.csr -subj /CN=slotshare 2>openssl.log && "
        "echo subjectAltName=DNS:%s >%s.ext && "
        "openssl x509 -req -in %s.csr -CA %s.crt -CAkey %s.key -CAcreateserial -days 2 "
        "-extfile %s.ext -out %s.crt 2>>openssl.log || { cat openssl.log >&2; false; }",
        cluster->directory, file, file, name, file, file, ca, ca, file, file);
}

static char *path_of(const struct cluster *cluster, const char *file, const char *suffix) {
    char *path = NULL;
    assert_true(asprintf(&path, "%s/%s%s", cluster->directory, file, suffix) > 0);
    return path;
}

static void make_conf(struct cluster *cluster, uint32_t self, const char *scheme) {
    struct conf *conf = &cluster->conf[self];
    conf->clustered = true;
    conf->members = cluster->members;
    conf->self = self;
    (void)snprintf(conf->cluster, sizeof conf->cluster, "test");
    for (uint32_t i = 0; i < cluster->members; i++) {
        struct conf_member *member = &conf->member[i];
        (void)snprintf(member->name, sizeof member->name, "m%u", i);
        (void)snprintf(member->url, sizeof member->url, "%s://127.0.0.1:%u", scheme,
                       cluster->port[i]);
    }
    memcpy(conf->node, conf->member[self].name, sizeof conf->node);
    (void)snprintf(conf->segment, sizeof conf->segment, "m%u", self);
    (void)snprintf(conf->state, sizeof conf->state, "%s", cluster->directory);
    if (strcmp(scheme, "tcp") == 0) {
        return;
    }
    make_certificate(cluster, "ca", conf->node, conf->node);
    (void)snprintf(conf->certificate, sizeof conf->certificate, "%s/m%u.crt", cluster->directory,
                   self);
    (void)snprintf(conf->key, sizeof conf->key, "%s/m%u.key", cluster->directory, self);
    (void)snprintf(conf->ca, sizeof conf->ca, "%s/ca.crt", cluster->directory);
}

static int open_log(const struct cluster *cluster, uint32_t i, int flags) {
    char *path = path_of(cluster, cluster->conf[i].node, ".log");
    int fd = open(path, flags | O_CLOEXEC, 0600);
    free(path);
    assert_true(fd >= 0);
    return fd;
}

int cluster_make(void **state) {
    enum { MEMBERS = 3 };
    const char *scheme = *state;
    struct cluster *cluster = calloc(1, sizeof *cluster);
    assert_non_null(cluster);
    assert_true(signal(SIGPIPE, SIG_IGN) != SIG_ERR); /* as the bridge does */
    *cluster = (struct cluster){.members = MEMBERS, .directory = "/tmp/slotshare-net-XXXXXX"};
    assert_non_null(mkdtemp(cluster->directory));
    for (uint32_t i = 0; i < MEMBERS; i++) {
        cluster->reservation[i] = reserve_port(&cluster->port[i]);
    }
    if (strcmp(scheme, "tcp") != 0) {
        make_ca(cluster, "ca");
    }
    for (uint32_t i = 0; i < MEMBERS; i++) {
        make_conf(cluster, i, scheme);
        cluster->log[i].level = LOG_LEVEL_DEBUG;
        cluster->log[i].fd = open_log(cluster, i, O_WRONLY | O_CREAT | O_APPEND);
    }
    *state = cluster;
    return 0;
}

/* nng 1.5.2 can hang if a TLS connection is closed while it receives (net.h). No member publishes
 * now, so a short pause is enough. */
static void let_messages_arrive(void) {
    pause_ms(50);
}

int cluster_remove(void **state) {
    struct cluster *cluster = *state;
    let_messages_arrive();
    for (uint32_t i = 0; i < cluster->members; i++) {
        net_close(cluster->net[i]);
        close(cluster->log[i].fd);
        close(cluster->reservation[i]);
    }
    run("rm -r %s", cluster->directory);
    free(cluster);
    return 0;
}

void cluster_open(struct cluster *cluster, uint32_t i) {
    char error[512] = "";
    if (net_open(&cluster->net[i], &cluster->conf[i], &cluster->log[i], error, sizeof error) != 0) {
        fail_msg("net_open: %s", error);
    }
    for (uint32_t j = 0; j < cluster->members; j++) {
        if (j != i && net_add_member(cluster->net[i], &cluster->conf[i].member[j],
                                     &cluster->index[i][j], error, sizeof error) != 0) {
            fail_msg("net_add: %s", error);
        }
    }
}

void cluster_close(struct cluster *cluster, uint32_t i) {
    let_messages_arrive();
    net_close(cluster->net[i]);
    cluster->net[i] = NULL;
}

void cluster_maintain(struct cluster *cluster) {
    for (uint32_t i = 0; i < cluster->members; i++) {
        if (cluster->net[i] != NULL) {
            net_maintain_connections(cluster->net[i], now_ms());
        }
    }
}

void expect_heard(struct cluster *cluster, uint32_t from, uint32_t to, const char *text) {
    struct net_message message;
    for (uint64_t end = now_ms() + PATIENCE_MS; now_ms() < end; pause_ms(5)) {
        assert_int_equal(net_publish(cluster->net[from], (const uint8_t *)text, strlen(text)), 0);
        cluster_maintain(cluster);
        while (net_receive(cluster->net[to], cluster->index[to][from], now_ms(), &message)) {
            if (message.size == strlen(text) && memcmp(message.bytes, text, message.size) == 0) {
                return;
            }
        }
    }
    char *log = cluster_log(cluster, to);
    fail_msg("m%u received nothing from m%u; its log:\n%s", to, from, log);
}

char *cluster_log(const struct cluster *cluster, uint32_t i) {
    enum { SIZE = 1 << 20 };
    char *text = calloc(1, SIZE);
    assert_non_null(text);
    int fd = open_log(cluster, i, O_RDONLY);
    ssize_t got = read(fd, text, SIZE - 1);
    close(fd);
    assert_true(got >= 0);
    return text;
}

void expect_logged(struct cluster *cluster, uint32_t i, const char *text) {
    for (uint64_t end = now_ms() + PATIENCE_MS; now_ms() < end; pause_ms(20)) {
        cluster_maintain(cluster);
        char *log = cluster_log(cluster, i);
        bool found = strstr(log, text) != NULL;
        free(log);
        if (found) {
            return;
        }
    }
    char *log = cluster_log(cluster, i);
    fail_msg("m%u did not log '%s'; it did:\n%s", i, text, log);
}
