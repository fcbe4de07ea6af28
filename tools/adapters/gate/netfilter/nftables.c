/* SPDX-License-Identifier: MIT */
/* Load the gate's firewall rules (nft_rules.c), keep them current, and remove them.
 *
 * The commands go to a child process, `nft -i`, which runs as long as the gate. It owns the
 * table slotshare_gate, so nobody else can change that table, and the kernel removes it when the
 * gate ends in any way. The table slotshare_hold has no owner, because it must outlive the gate.
 * Others can change or remove it, so this file compares a hash of its rules, and loads them
 * again if needed.
 *
 * The child is in one of three states:
 *   not started  `nft_fd` is -1. The next command starts nft.
 *   started      `nft_fd` is open. If nft has died, or could not be executed, commands get no
 *                answer until firewall_update() sees the hang-up, and returns to "not started".
 *   stopped      firewall_keep_only_hold_table() has closed `nft_fd`. This state is final: the
 *                process then exits or executes itself, and must not run another command.
 *
 * The gate does not recover from a load that fails in firewall_update(), but ends. */
#include <arpa/inet.h>
#include <errno.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <poll.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "tools/adapters/gate/gate.h"
#include "tools/adapters/gate/netfilter/netlink.h"
#include "tools/adapters/gate/netfilter/nft_rules.h"

/* ---- nft ---- */

enum { ERROR_BYTES = 200 };

static int nft_fd = -1; /* connected to the input and output of `nft -i` */
static pid_t nft_pid;   /* the last nft that was started; 0: none */

/* Start nft with a socket as its input and output. `nft_fd` is set even if nft cannot be executed.
 * @return false, after a message */
static bool start_nft(void) {
    static char *const arguments[] = {"nft", "-i", NULL};
    static char *const environment[] = {"HOME=/nonexistent", NULL}; /* for its history */
    posix_spawn_file_actions_t files;
    int pair[2];

    int error = socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) == 0 ? 0 : errno;
    if (error == 0) {
        (void)posix_spawn_file_actions_init(&files);
        for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
            (void)posix_spawn_file_actions_adddup2(&files, pair[1], fd);
        }

        const char *program = access("/usr/sbin/nft", X_OK) == 0 ? "/usr/sbin/nft" : "nft";
        error = posix_spawnp(&nft_pid, program, &files, NULL, arguments, environment);
        (void)posix_spawn_file_actions_destroy(&files);
        (void)close(pair[1]);
        nft_fd = pair[0];
    }

    if (error != 0) {
        service_log("cannot start nft: %s; install the package nftables", strerror(error));
    }
    return error == 0;
}

/* Append a byte to a line of this length, and return the new length. A long line is cut. */
static size_t append_to_line(char line[ERROR_BYTES], size_t length, char byte) {
    line[length] = byte;
    return length + 1 < ERROR_BYTES ? length + 1 : length;
}

/* Examine a line of nft's answer, and keep the first error in `error`. Return whether it is the
 * last line, the output of `describe meta mark`. */
static bool take_answer_line(const char line[ERROR_BYTES], char error[ERROR_BYTES]) {
    if (error[0] == '\0' && strstr(line, "Error: ") != NULL) {
        memcpy(error, line, ERROR_BYTES);
        return false;
    }
    return strstr(line, "meta expression") != NULL;
}

/* Run a line of commands, all or none. nft prints nothing on success, so a harmless command
 * follows, whose output marks the end of the answer. Return false, with nft's first error in
 * `error`, which is empty if nft did not answer. An answer that comes too late stays unread, and
 * would be taken for that of the next command. */
static bool try_nft_commands(const char *commands, char error[ERROR_BYTES]) {
    enum { ANSWER_MS = 60000 };
    static const char end_command[] = "\ndescribe meta mark\n";
    char line[ERROR_BYTES];
    size_t length = 0;

    error[0] = '\0';
    (void)send(nft_fd, commands, strlen(commands), MSG_NOSIGNAL);
    (void)send(nft_fd, end_command, strlen(end_command), MSG_NOSIGNAL);

    char byte;
    while (poll(&(struct pollfd){.fd = nft_fd, .events = POLLIN}, 1, ANSWER_MS) > 0 &&
           read(nft_fd, &byte, 1) == 1) {
        line[length] = '\0';
        if (byte != '\n') {
            length = append_to_line(line, length, byte);
            continue;
        }

        length = 0;
        if (take_answer_line(line, error)) {
            if (error[0] == '\0') {
                return true;
            }
            break;
        }
    }
    return false;
}

/* Several `tries` are needed if the nft of a gate that was just killed may still own the table.
 * @return false, after a message */
static bool run_nft(const char *commands, int tries) {
    enum { PAUSE_MS = 200 };
    char error[ERROR_BYTES];

    if (nft_fd < 0 && !start_nft()) {
        return false;
    }

    for (;;) {
        if (try_nft_commands(commands, error)) {
            return true;
        }

        tries--;
        if (tries <= 0 || error[0] == '\0') { /* without an answer, another try is useless */
            break;
        }
        if (poll(NULL, 0, PAUSE_MS) != 0) { /* sleep, and give up if that is interrupted */
            break;
        }
    }

    service_warn(
        "cannot change the firewall: nft: %s; the gate needs root or CAP_NET_ADMIN, nftables "
        "1.0 and Linux 5.12",
        error[0] != '\0' ? error : "no answer");
    return false;
}

/* ---- loading the tables ---- */

static char *last_commands;  /* the commands of the last load, even if that has failed */
static uint64_t loaded_hash; /* of the rules in slotshare_hold after the last successful load */
static bool is_loaded;       /* some load of this process has succeeded */

bool firewall_check_settings(void) {
    char *text = nft_rules_write_commands();
    const bool ok = text != NULL;
    free(text);
    return ok;
}

static void add_rule_to_hash(const struct nlmsghdr *rule, void *arg) {
    uint64_t *hash = arg;
    const size_t head = sizeof(struct nfgenmsg); /* it changes with any other table */
    *hash = XXH3_64bits_withSeed(mnl_nlmsg_get_payload_offset(rule, head),
                                 mnl_nlmsg_get_payload_len(rule) - head, *hash);
}

#define HASH_OF_NO_RULES 0
#define HASH_UNREADABLE UINT64_MAX

/* Return a hash of the rules of slotshare_hold, which others can change, or one of the two values
 * above. It covers one chain, or all if `chain` is NULL. */
static uint64_t hash_hold_rules(const char *chain) {
    union netlink_request buffer = {.bytes = {0}};
    uint64_t hash = HASH_OF_NO_RULES;

    struct nlmsghdr *request = netlink_begin_request(&buffer, NFNL_SUBSYS_NFTABLES, NFT_MSG_GETRULE,
                                                     NLM_F_DUMP, NFPROTO_INET, 0);
    mnl_attr_put_strz(request, NFTA_RULE_TABLE, "slotshare_hold");
    if (chain != NULL) {
        mnl_attr_put_strz(request, NFTA_RULE_CHAIN, chain);
    }
    return netlink_dump(request, add_rule_to_hash, &hash) ? hash : HASH_UNREADABLE;
}

/* Run `last_commands`, and note the rules that result. @return false, after a message */
static bool load_tables(int tries) {
    if (!run_nft(last_commands, tries)) {
        return false;
    }
    nft_rules_mark_hold_table_as_original();
    loaded_hash = hash_hold_rules(/* chain = */ NULL);
    return true;
}

static void reap_ended_nft(void) {
    service_log("nft has ended, so the rules are loaded again");
    (void)close(nft_fd);
    (void)waitpid(nft_pid, NULL, 0);
    nft_fd = -1;
}

/* Are these the commands that were run last, and has nobody changed their rules since? If the
 * rules could be read neither then nor now, they count as unchanged. */
static bool rules_are_current(const char *commands) {
    if (nft_fd < 0 || last_commands == NULL) {
        return false;
    }
    return strcmp(commands, last_commands) == 0 &&
           hash_hold_rules(/* chain = */ NULL) == loaded_hash;
}

/* Leave the rules as they are, and free the commands that are not needed. Return whether
 * slotshare_gate is still in force, which it is only as long as its nft runs. */
static bool keep_loaded_rules(char *unused_commands) {
    free(unused_commands);
    nft_rules_mark_hold_table_as_original();
    return nft_fd >= 0;
}

bool firewall_update(void) {
    enum { FIRST_TRIES = 10 };
    char *commands = nft_rules_write_commands();

    /* No events are requested, so poll() reports only that nft has closed its socket. */
    if (nft_fd >= 0 && poll(&(struct pollfd){.fd = nft_fd}, 1, 0) > 0) {
        reap_ended_nft();
    }

    /* Keep the rules if no commands can be written, for example because a user is unknown now. Also
     * keep them if they are current, because nft stores each command in its history for ever. */
    if (commands == NULL || rules_are_current(commands)) {
        return keep_loaded_rules(commands);
    }

    free(last_commands);
    last_commands = commands;
    const bool ok = load_tables(is_loaded ? 1 : FIRST_TRIES);
    if (ok) {
        is_loaded = true;
    }
    return ok;
}

bool firewall_is_loaded(void) {
    return is_loaded;
}

bool firewall_reload_if_removed(void) {
    /* In each mode, this chain of slotshare_hold always has a rule. */
    const char *chain = settings.relay ? "ends" : "host";

    if (hash_hold_rules(chain) != HASH_OF_NO_RULES || nft_fd < 0) {
        return true;
    }
    if (load_tables(/* tries = */ 1)) {
        return true;
    }
    return firewall_update();
}

void firewall_hold_new_connections(void) {
    (void)run_nft("insert rule " GATE_TABLE " lead drop", /* tries = */ 1);
}

/* End nft, so that the kernel removes the table that it owns. No command may follow. */
void firewall_keep_only_hold_table(void) {
    (void)close(nft_fd);
    if (nft_pid > 0) {
        (void)waitpid(nft_pid, NULL, 0);
    }
}

bool firewall_remove(void) {
    const bool ok = run_nft("table " HOLD_TABLE "; delete table " HOLD_TABLE, /* tries = */ 1);
    firewall_keep_only_hold_table();
    return ok;
}
