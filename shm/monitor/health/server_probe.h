/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * An adapter that is missing cannot report that, and the confined bridge cannot ask one. So an
 * adapter can bring a *probe*, which the build links into this library, and which only reads /proc
 * and its server's files in their usual places. mail_servers.c draws the conclusions, and knows no
 * server itself. As all of host.h, a probe is thread-safe, and takes what it may not read as
 * healthy.
 */
#include "shm/monitor/health/host.h"
#include "shm/monitor/suggested_command.h"

#define USUAL_DIRECTORY "/run/slotshare/"
#define ANY_ARGUMENT "*" /**< for host_lacks_process() */

/** What a server that is on lacks of slotshare. */
struct server_fault {
    const char *what; /**< NULL: nothing */
    const char *cost, *about;
    enum problem_level level;
    const char *awaits_warning; /**< it counts only once its holder warns about this; NULL: now */
};

/** The relay of the mail that has no route of its own, for other members. */
struct usual_relay {
    char name[SLOTSHARE_DOMAIN_MAX + 1]; /**< "": there is none, or it is unknown */
    bool is_uncertain;                   /**< the mail can take one that `name` does not tell */
};

struct server_state {
    const char *program;  /**< its command, and its unit of systemd */
    bool is_on;           /**< `slotshare COMMAND on` has set it up */
    bool obeys;           /**< it asks for slots, or will after its start */
    bool may_be_starting; /**< it does not obey yet, which is normal for a moment */
    bool is_local_only;
    struct usual_relay relay;
    struct server_fault fault;
};

struct server_probe {
    const char *name;            /**< as in its adapter.json */
    const char *command;         /**< of slotshare, which has the verbs `on` and `check` */
    const char *daemon;          /**< a pattern for the name of its process; NULL: see `look` */
    const char *start_arguments; /**< of its program, on a host without systemd */
    const char *users[2];        /**< that make its connections */

    /** Without a `daemon`, this finds only a server that runs.
     * @return false: the host shows no such server */
    bool (*look)(struct server_state *out);

    /** Return whether a server that is not on shows signs that it should be; can be NULL. */
    bool (*seems_forgotten)(bool is_member);
};

/** Those of the adapters in this build, and then NULL. */
extern const struct server_probe *const server_probes[];

/** @return NULL: no probe has this user */
const struct server_probe *probe_of_user(const char *user);

/** @return NULL: no probe has this name */
const struct server_probe *probe_named(const char *server);

/** @return the first process that matches; 0: there is none; -1: unknown */
pid_t probe_find_process(bool (*matches)(pid_t pid, const void *wanted), const void *wanted);

/** Return whether slotshare-socket certainly does not run. */
bool probe_socket_service_is_stopped(void);

/** @return false and errno */
bool probe_exists(const char *path);

/** Count the lines of a file that match a pattern, ignoring comments, indentation and case. */
int probe_count_lines(const char *path, const char *pattern);

/** Read a file's last line "NAME = VALUE". Only a single relay that is written out on that line is
 * certain, because a probe expands no variable. */
struct usual_relay probe_read_relay(const char *path, const char *name);
