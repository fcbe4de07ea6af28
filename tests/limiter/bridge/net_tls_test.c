/* SPDX-License-Identifier: MIT */
/* Real sockets on the loopback interface, mutual TLS. Certificates are made by openssl(1). */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

#include "tests/limiter/bridge/net_support.h"

static void use_files(struct cluster *cluster, uint32_t i, const char *certificate, const char *key,
                      const char *ca) {
    struct conf *conf = &cluster->conf[i];
    char directory[sizeof cluster->directory];
    memcpy(directory, cluster->directory, sizeof directory);
    (void)snprintf(conf->certificate, sizeof conf->certificate, "%s/%s", directory, certificate);
    (void)snprintf(conf->key, sizeof conf->key, "%s/%s", directory, key);
    (void)snprintf(conf->ca, sizeof conf->ca, "%s/%s", directory, ca);
}

static void expect_refused(struct cluster *cluster, const char *text) {
    char error[1024] = "";
    struct net *net = NULL;
    assert_int_equal(net_open(&net, &cluster->conf[0], &cluster->log[0], error, sizeof error), -1);
    assert_null(net);
    if (strstr(error, text) == NULL) {
        fail_msg("'%s' is not in: %s", text, error);
    }
}

static void shell(const struct cluster *cluster, const char *commands) {
    char line[1024];
    (void)snprintf(line, sizeof line, "cd %s && (%s) 2>shell.log || { cat shell.log >&2; false; }",
                   cluster->directory, commands);
    assert_int_equal(system(line), 0); /* NOLINT(cert-env33-c): our own directory */
}

static uint64_t refused(const struct cluster *cluster, uint32_t i, enum refusal why) {
    json_t *count = net_refusal_counts_json(cluster->net[i]);
    const json_int_t found = json_integer_value(json_object_get(count, refusal_code(why)));
    json_decref(count);
    return (uint64_t)found;
}

static void everybody_is_heard(void **state) {
    struct cluster *cluster = *state;
    for (uint32_t i = 0; i < 3; i++) {
        cluster_open(cluster, i);
    }
    for (uint32_t from = 0; from < 3; from++) {
        for (uint32_t to = 0; to < 3; to++) {
            if (from != to) {
                expect_heard(cluster, from, to, "hello");
            }
        }
    }
    cluster_close(cluster, 0);
    cluster_open(cluster, 0);
    expect_heard(cluster, 0, 1, "again");
    expect_heard(cluster, 1, 0, "again");
}

/* Send more than a connection can take at once. Received messages are complete, in order, and
 * include the newest. */
static void too_much(void **state) {
    struct cluster *cluster = *state;
    enum { COUNT = 500, SIZE = 100000 };
    cluster_open(cluster, 0);
    cluster_open(cluster, 1);
    expect_heard(cluster, 0, 1, "hello");
    uint8_t *bytes = malloc(SIZE);
    assert_non_null(bytes);
    for (uint32_t i = 1; i <= COUNT; i++) {
        memset(bytes, (int)(i % 256), SIZE);
        memcpy(bytes, &i, sizeof i);
        assert_int_equal(net_publish(cluster->net[0], bytes, SIZE), 0);
    }
    uint32_t last = 0;
    struct net_message message;
    for (uint64_t end = now_ms() + 60000; now_ms() < end && last != COUNT; pause_ms(1)) {
        cluster_maintain(cluster);
        while (net_receive(cluster->net[1], 0, now_ms(), &message)) {
            uint32_t number;
            if (message.size < 100) {
                continue; /* one more hello */
            }
            assert_int_equal(message.size, SIZE);
            memcpy(&number, message.bytes, sizeof number);
            assert_in_range(number, last + 1, COUNT);
            memset(bytes, (int)(number % 256), SIZE);
            memcpy(bytes, &number, sizeof number);
            assert_memory_equal(message.bytes, bytes, SIZE);
            last = number;
        }
    }
    assert_int_equal(last, COUNT);
    free(bytes);
}

/* A member with a valid certificate cannot act as another member. */
static void wrong_name(void **state) {
    struct cluster *cluster = *state;
    use_files(cluster, 0, "m2.crt", "m2.key", "ca.crt");
    (void)snprintf(cluster->conf[0].node, sizeof cluster->conf[0].node,
                   "m2"); /* m2 has valid files for its own name */
    cluster_open(cluster, 0);
    cluster_open(cluster, 1);
    expect_logged(cluster, 1, "event=member_unreachable member=m0");
    expect_logged(cluster, 1, "TLS refused: its certificate names \\\"m2\\\", and must name m0");
    assert_true(refused(cluster, 1, REFUSAL_WRONG_NAME) > 0);
    assert_false(net_member_is_connected(cluster->net[1], 0));
    /* The other direction works, because a listener checks only that the CA has signed the
     * certificate. */
    expect_heard(cluster, 1, 0, "hello");
}

/* A stranger without a certificate of our CA receives nothing, and cannot send. */
static void foreign_ca(void **state) {
    struct cluster *cluster = *state;
    make_ca(cluster, "other");
    make_certificate(cluster, "other", "foreign", "m0");
    use_files(cluster, 0, "foreign.crt", "foreign.key", "other.crt");
    cluster_open(cluster, 0);
    cluster_open(cluster, 1);
    cluster_open(cluster, 2);
    expect_logged(cluster, 0, "event=member_unreachable member=m1");
    expect_logged(cluster, 1, "event=member_unreachable member=m0");
    expect_heard(cluster, 2, 1, "hello");
    assert_false(net_member_is_connected(cluster->net[1], 0));
    assert_false(net_member_is_connected(cluster->net[0], cluster->index[0][1]));
}

/* A stranger trusts our CA, but its own certificate is of another one. Our listener refuses it. */
static void foreign_client(void **state) {
    struct cluster *cluster = *state;
    make_ca(cluster, "other");
    make_certificate(cluster, "other", "foreign", "m0");
    /* Give it both CAs, because it also checks its own certificate. */
    shell(cluster, "cat ca.crt other.crt >both.crt");
    use_files(cluster, 0, "foreign.crt", "foreign.key", "both.crt");
    cluster_open(cluster, 0);
    cluster_open(cluster, 1);
    expect_logged(cluster, 0, "event=member_unreachable member=m1");
    assert_false(net_member_is_connected(cluster->net[0], cluster->index[0][1]));
}

static void bad_files(void **state) {
    struct cluster *cluster = *state;
    use_files(cluster, 0, "none.crt", "m0.key", "ca.crt");
    expect_refused(cluster, "cannot read certificate = /tmp/slotshare-net-");
    expect_refused(cluster, "No such file or directory");
    use_files(cluster, 0, "m0.crt", "m0.key", ".");
    expect_refused(cluster, "cannot read ca = ");
    use_files(cluster, 0, "m0.crt", "m0.key", "m0.key");
    expect_refused(cluster, "holds no PEM certificate");
    use_files(cluster, 0, "m0.csr", "m0.key", "ca.crt");
    expect_refused(cluster, "a PEM certificate and its PEM private key");
    use_files(cluster, 0, "m0.crt", "m1.key", "ca.crt");
    expect_refused(cluster, "cannot be used: it does not belong to key = ");
    use_files(cluster, 0, "m1.crt", "m1.key", "ca.crt");
    expect_refused(cluster, "and must name m0");
    make_ca(cluster, "other");
    use_files(cluster, 0, "m0.crt", "m0.key", "other.crt");
    expect_refused(cluster, "cannot be used: it was not signed by ca = ");
    use_files(cluster, 0, "m0.crt", "m0.key", "ca.crt");
    const mode_t open_to_others[] = {0604, 0644, 0620, 0660, 0602};
    for (size_t i = 0; i < sizeof open_to_others / sizeof *open_to_others; i++) {
        assert_int_equal(chmod(cluster->conf[0].key, open_to_others[i]), 0);
        expect_refused(cluster, "other users can read this file; chmod 0600");
    }
    cluster->conf[0].key[0] = '\0';
    expect_refused(cluster, "needs key = FILE");
}

static void sign_m0_for(const struct cluster *cluster, const char *usage) {
    char commands[512];
    (void)snprintf(commands, sizeof commands,
                   "(cat m0.ext; echo extendedKeyUsage=%s) >usage.ext && openssl x509 -req "
                   "-in m0.csr -CA ca.crt -CAkey ca.key -days 2 -extfile usage.ext -out m0.crt",
                   usage);
    shell(cluster, commands);
}

/* A certificate for only one direction would cut the member off at its next connection. */
static void one_direction_only(void **state) {
    struct cluster *cluster = *state;
    sign_m0_for(cluster, "serverAuth");
    expect_refused(cluster, "needs both serverAuth and clientAuth");
    sign_m0_for(cluster, "clientAuth");
    expect_refused(cluster, "needs both serverAuth and clientAuth");
    sign_m0_for(cluster, "serverAuth,clientAuth");
    cluster_open(cluster, 0);
    cluster_open(cluster, 1);
    expect_heard(cluster, 0, 1, "hello");
    expect_heard(cluster, 1, 0, "hello");
}

/* m2 is revoked by a list that expires for m0, and by one that does not for m1. */
static void revocation_lists(void **state) {
    struct cluster *cluster = *state;
    shell(
        cluster,
        "printf '[ca]\\ndefault_ca=it\\n[it]\\ndatabase=index\\ndefault_md=sha256\\n' >settings && "
        ": >index && ca='openssl ca -config settings -cert ca.crt -keyfile ca.key' && "
        "$ca -revoke m2.crt && (cat ca.crt && $ca -gencrl -crldays 30) >month.crt && "
        "(cat ca.crt && $ca -gencrl -crl_nextupdate 99991231235959Z) >ever.crt");
    use_files(cluster, 0, "m0.crt", "m0.key", "month.crt");
    use_files(cluster, 1, "m1.crt", "m1.key", "ever.crt");
    for (uint32_t i = 0; i < 3; i++) {
        cluster_open(cluster, i);
    }
    expect_logged(cluster, 0, "event=revocation_list_ignored ca=/tmp/");
    expect_heard(cluster, 0, 2, "hello");
    expect_logged(cluster, 1, "code=revoked certificate=m2");
    char *log = cluster_log(cluster, 1);
    assert_null(strstr(log, "revocation_list_ignored"));
    free(log);
}

/* Load new certificates of a new CA while there are connections. These stay, and new ones use the
 * new certificates on both sides. */
static void renewed(void **state) {
    struct cluster *cluster = *state;
    char error[1024];
    cluster_open(cluster, 0);
    cluster_open(cluster, 1);
    expect_heard(cluster, 0, 1, "hello");
    expect_heard(cluster, 1, 0, "hello");
    make_ca(cluster, "other");
    make_certificate(cluster, "other", "new0", "m0");
    make_certificate(cluster, "other", "new1", "m1");
    assert_int_equal(
        net_reload_certificates(cluster->net[0], &cluster->conf[0], error, sizeof error),
        NET_RENEWAL_SAME);
    use_files(cluster, 0, "new0.crt", "new0.key", "ca.crt");
    assert_int_equal(
        net_reload_certificates(cluster->net[0], &cluster->conf[0], error, sizeof error),
        NET_RENEWAL_BAD);
    assert_non_null(strstr(error, "was not signed by ca = "));
    expect_logged(cluster, 0, "event=certificates_refused");
    use_files(cluster, 0, "new0.crt", "new0.key", "other.crt");
    assert_int_equal(
        net_reload_certificates(cluster->net[0], &cluster->conf[0], error, sizeof error),
        NET_RENEWAL_NEW);
    expect_logged(cluster, 0, "event=certificates_renewed");
    expect_heard(cluster, 0, 1, "after");
    expect_heard(cluster, 1, 0, "after");
    char *log = cluster_log(cluster, 0);
    assert_null(strstr(log, "event=member_disconnected"));
    free(log);
    cluster_close(cluster, 1);
    use_files(cluster, 1, "new1.crt", "new1.key", "other.crt");
    cluster_open(cluster, 1);
    expect_heard(cluster, 0, 1, "new");
    expect_heard(cluster, 1, 0, "new");
    /* A member with an old certificate can no longer connect. */
    cluster_open(cluster, 2);
    expect_logged(cluster, 2, "event=member_unreachable member=m0");
    assert_false(net_member_is_connected(cluster->net[2], 0));
}

/* A new member that the others do not know yet is refused, and accepted when they know it. */
static void known_later(void **state) {
    struct cluster *cluster = *state;
    const struct conf_member late = cluster->conf[1].member[0];
    struct net_message message;
    char error[512];
    uint32_t index = 0;
    (void)snprintf(cluster->conf[1].member[0].name, sizeof late.name, "another");
    cluster_open(cluster, 1);
    cluster_open(cluster, 0);
    expect_logged(cluster, 0, "event=member_unreachable member=m1");
    expect_logged(cluster, 1, "code=wrong-name certificate=m0");
    assert_int_equal(net_add_member(cluster->net[1], &late, &index, error, sizeof error), 0);
    expect_heard(cluster, 1, 0, "welcome");
    assert_false(net_receive(cluster->net[1], 0, now_ms(), &message)); /* m0 is not "another" */
}

/* Without TLS, a connection to a TLS port receives nothing. */
static void plain_client(void **state) {
    struct cluster *cluster = *state;
    cluster_open(cluster, 0);
    (void)snprintf(cluster->conf[1].member[0].url, CONF_URL_MAX, "tcp://127.0.0.1:%u",
                   cluster->port[0]);
    cluster_open(cluster, 1);
    expect_logged(cluster, 1, "event=member_unreachable member=m0");
    assert_false(net_member_is_connected(cluster->net[1], 0));
    cluster_open(cluster, 2);
    expect_heard(cluster, 0, 2, "hello");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        CLUSTER_TEST(everybody_is_heard, "tls+tcp"),
        CLUSTER_TEST(too_much, "tls+tcp"),
        CLUSTER_TEST(wrong_name, "tls+tcp"),
        CLUSTER_TEST(foreign_ca, "tls+tcp"),
        CLUSTER_TEST(foreign_client, "tls+tcp"),
        CLUSTER_TEST(bad_files, "tls+tcp"),
        CLUSTER_TEST(one_direction_only, "tls+tcp"),
        CLUSTER_TEST(revocation_lists, "tls+tcp"),
        CLUSTER_TEST(renewed, "tls+tcp"),
        CLUSTER_TEST(known_later, "tls+tcp"),
        CLUSTER_TEST(plain_client, "tls+tcp"),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
