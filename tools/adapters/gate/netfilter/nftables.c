/* SPDX-License-Identifier: MIT */
/* Load the gate's firewall rules (nft_rules.c), keep them current, and remove them.
 *
 * The commands go to a child process, `nft -i`, which runs as long as the gate. The table
 * slotshare_gate belongs to the gate (owned_table.h). The table slotshare_hold has no owner,
 * because it must outlive the gate. Others can change or remove it, so this file compares a hash of
 * its rules, and loads them again if needed.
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

/* Several `tries` are needed if the nft of a gate that was just killed may still own its draft.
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

static struct nft_commands last; /* those of the last update, even if that has failed */
static uint64_t loaded_hash;     /* of the rules in slotshare_hold after its last successful load */
static bool is_loaded;           /* this process has loaded a table */

static void free_commands(struct nft_commands commands) {
    free(commands.draft);
    free(commands.hold);
}

bool firewall_check_settings(void) {
    struct nft_commands commands;
    const bool ok = nft_rules_write_commands(&commands);
    free_commands(commands);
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

/* Copy the draft to slotshare_gate, and delete it. A gate that was just killed may still own that
 * table, and the kernel can omit a chain from its list while others change the firewall. So try
 * for a moment. @return false, after a message */
static bool put_draft_in_force(void) {
    enum { TRIES = 40, PAUSE_MS = 50 };

    int error = owned_table_copy_draft();
    for (int tries = 1; error != 0 && tries < TRIES; tries++) {
        (void)poll(NULL, 0, PAUSE_MS);
        error = owned_table_copy_draft();
    }
    if (error != 0) {
        service_warn("cannot change the firewall: table slotshare_gate: %s; does another gate run?",
                     strerror(error));
    }

    const bool is_deleted = run_nft("delete table " DRAFT_TABLE, /* tries = */ 1);
    return error == 0 && is_deleted;
}

/* @return false, after a message */
static bool load_gate_table(void) {
    enum { FIRST_TRIES = 10 };
    if (!run_nft(last.draft, is_loaded ? 1 : FIRST_TRIES) || !put_draft_in_force()) {
        return false;
    }
    is_loaded = true;
    return true;
}

/* Load slotshare_hold, and note the rules that result. @return false, after a message */
static bool load_hold_table(void) {
    if (!run_nft(last.hold, /* tries = */ 1)) {
        return false;
    }
    nft_rules_mark_hold_table_as_original();
    loaded_hash = hash_hold_rules(/* chain = */ NULL);
    return true;
}

static void reap_ended_nft(void) {
    service_log("nft has ended, so it is started again");
    (void)close(nft_fd);
    (void)waitpid(nft_pid, NULL, 0);
    nft_fd = -1;
}

static bool is_same_text(const char *text, const char *earlier) {
    return earlier != NULL && strcmp(text, earlier) == 0;
}

/* Load only a table that has changed, because nft stores each command in its history for ever. Thus
 * a reload of the host's firewall also causes no draft, which might be saved right afterwards. */
bool firewall_update(void) {
    struct nft_commands commands;

    /* No events are requested, so poll() reports only that nft has closed its socket. */
    if (nft_fd >= 0 && poll(&(struct pollfd){.fd = nft_fd}, 1, 0) > 0) {
        reap_ended_nft();
    }

    /* Keep the rules if no commands can be written, for example because a user is unknown now. */
    if (!nft_rules_write_commands(&commands)) {
        nft_rules_mark_hold_table_as_original();
        return is_loaded;
    }

    const bool has_same_draft = is_same_text(commands.draft, last.draft);
    const bool has_same_hold = is_same_text(commands.hold, last.hold);
    free_commands(last);
    last = commands;
    if (!has_same_draft && !load_gate_table()) {
        return false;
    }

    /* If the rules could be read neither then nor now, they count as unchanged. */
    if (nft_fd < 0 || !has_same_hold || hash_hold_rules(/* chain = */ NULL) != loaded_hash) {
        return load_hold_table();
    }
    nft_rules_mark_hold_table_as_original();
    return true;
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
    if (load_hold_table()) {
        return true;
    }
    return firewall_update();
}

void firewall_hold_new_connections(void) {
    if (run_nft(last.draft, /* tries = */ 1)) {
        (void)run_nft("insert rule " DRAFT_TABLE " lead drop", /* tries = */ 1);
        (void)put_draft_in_force();
    }
}

/* No command may follow. */
void firewall_keep_only_hold_table(void) {
    owned_table_remove();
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
