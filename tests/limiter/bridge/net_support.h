/* SPDX-License-Identifier: MIT */
#pragma once
/** A small cluster on the loopback interface, with configurations, certificates, and logs that
 * tests can read. If a function cannot do its work, the test fails. */
#include "bridge/net/net.h"

struct cluster {
    char directory[64]; /**< temporary; holds certificates and logs */
    uint32_t members;   /**< m0, m1, ... */
    uint16_t port[8];
    int reservation[8]; /**< a socket that keeps the port from other programs */
    struct conf conf[8];
    struct log log[8];
    struct net *net[8];
    uint32_t index[8][8]; /**< index[i][j]: the number of member j in net[i] */
};

/** Create FILE.crt and FILE.key in the cluster's directory, signed by CA.crt there. */
void make_ca(const struct cluster *cluster, const char *ca);
void make_certificate(const struct cluster *cluster, const char *ca, const char *file,
                      const char *name);

/** An entry in the list of tests. Its *state is a cluster of three members. scheme: "tcp" or
 * "tls+tcp". With TLS there is a CA "ca", and m0.crt names m0, and so on. */
#define CLUSTER_TEST(test, scheme)                                                                 \
    cmocka_unit_test_prestate_setup_teardown(test, cluster_make, cluster_remove, (void *)(scheme))
int cluster_make(void **state);
int cluster_remove(void **state);

/** Open the net of member i, and add all other members to it. */
void cluster_open(struct cluster *cluster, uint32_t i);
void cluster_close(struct cluster *cluster, uint32_t i);

/** Call net_maintain_connections() of all members that are open. */
void cluster_maintain(struct cluster *cluster);

/** Let `from` publish and `to` read until `to` has received exactly this text. */
void expect_heard(struct cluster *cluster, uint32_t from, uint32_t to, const char *text);

/** Return the whole log of member i. Free it. */
char *cluster_log(const struct cluster *cluster, uint32_t i);
/** Call cluster_maintain() until the log of member i contains `text`. */
void expect_logged(struct cluster *cluster, uint32_t i, const char *text);

/** Return the time in milliseconds, for net_maintain_connections() and net_receive(). */
uint64_t now_ms(void);
void pause_ms(unsigned ms);
/** Connect to a port of the loopback interface. */
int connect_port(uint16_t port);
/** Listen on a free port of the loopback interface. */
int listen_port(uint16_t *port);
