/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * slotshare-gate: each outgoing SMTP connection of this host needs a slot. In the direct mode
 * (direct/), the gate holds the program's SYN until it has one. As a relay (relay.c), it accepts
 * the connection and opens its own. It is one event loop, and one gate per process. What can block
 * runs in threads: see reverse_names.c and firewall_upkeep.c.
 *
 * The "program" is the SMTP client, and the "receiver" is the server that it connects to. A program
 * is "local" if its socket is in the gate's network namespace, and otherwise a "guest": a container
 * or a virtual machine. A "sweep" is the check of all connections, every SWEEP_MS.
 *
 * Each folder calls only those before it: base/, netfilter/, flows/ (the decisions that both modes
 * share), direct/, and this one. flows/flow.h shows the states of a connection.
 */
#include <limits.h>
#include <netinet/in.h>
#include <slotshare/slotshare.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/socket.h>
#include <sys/types.h>

#include "conf/base/name.h"
#include "shm/monitor/admin_client.h"
#include "shm/monitor/gate_state.h"
#include "shm/system/clock.h"
#include "shm/system/ip.h"
#include "shm/system/smtp_ports.h"
#include "tools/adapters/gate/flows/smtp_tracker.h"
#include "tools/adapters/gate/netfilter/packet.h"
#include "tools/adapters/lib/dns_cache.h"
#include "tools/adapters/lib/service/service.h"
#include "tools/adapters/lib/service/supervisor.h"
#include "tools/lib/safe_call.h"

enum {
    GATE_MARK = 25, /**< the firewall mark of the relay's own packets, which may pass */
    SWEEP_MS = 100  /**< the time between two checks of all connections */
};

/* ---- the process (settings.c, process.c) ---- */

/** A pair of --bindings. */
struct binding {
    char address[INET6_ADDRSTRLEN]; /**< as inet_ntop() writes it */
    char name[SLOTSHARE_BINDING_MAX + 1];
};

/** The options of the command line, and what settings.c derives from them. */
struct settings {
    struct segment_location place;
    const char *ports, *bindings, *except_from, *except_to, *if_ended;
    int64_t wait_ms, idle_ms;
    int64_t listen; /**< the relay's port; also the number of a queue and a log group */
    bool holds;     /**< new connections wait after the gate has ended: if_ended is "wait" */
    bool off, relay, version;
    bool ends_idle_early;    /**< --idle was given, or it is a relay */
    bool has_zones;          /**< the kernel has conntrack zones; only known in the direct mode */
    int64_t slot_wait_ms;    /**< wait_ms, or less if connect() would give up before */
    struct ports further;    /**< the parsed form of `ports` */
    struct binding *binding; /**< the parsed form of `bindings` */
    size_t binding_count, binding_capacity;
    const struct mode *mode;
    /** Path of the bridge's socket, from which the paths of the gate's files are derived. */
    char segment[BRIDGE_PATH_MAX];
};
extern struct settings settings;

/** Call take() for each word of an option's list. It returns false if the word is invalid.
 * @param what  describes a valid word, for the error message
 * @return false, after a message */
bool gate_parse_option_list(const char *option, const char *list, const char *what,
                            bool (*take)(void *arg, const char *word), void *arg);

/** What the event loop calls for a descriptor. */
struct watcher {
    void (*handle)(struct watcher *self, uint32_t events);
};

/** Watch a descriptor. @return false, and errno */
bool gate_watch_fd(int fd, uint32_t events, struct watcher *watcher);

/** Call this before close(), which is not enough while a new child process has a copy. */
void gate_unwatch_fd(int fd);

/** Handle events for this time. */
void gate_handle_events(int64_t for_ms);

/** What gate_handle_events() calls after each event; NULL: nothing. */
extern void (*gate_after_event)(void);

/** The binding is the address that receivers see, unless --bindings has "ADDRESS=NAME". Then
 * the address follows the name, as in conf/base/sender.h. */
void gate_binding_of_address(const union address *source, char out[SLOTSHARE_BINDING_MAX + 1]);

/** Write the path of a file next to the segment. */
void gate_file_path(const char *ending, char out[PATH_MAX]);

/** Open a private file next to the segment, or create it. @return -1, after a message */
int gate_open_file(const char *ending);

struct flow;

/** Whether a waiting flow may ask for a slot. direct/fallback.c explains the exceptions. */
enum standing {
    STANDING_READY,
    STANDING_SECOND,  /**< not yet: another attempt of its program comes first */
    STANDING_HOPELESS /**< its address is silent, so it gets only a slot that nobody waits for */
};

/** The operations of one mode, direct or relay. */
struct mode {
    /* ---- on the process, in this order ---- */

    /** Prepare, before the firewall leads connections here. @return false, after a message */
    bool (*start)(void);
    /** Take over the slots of the previous gate. NULL: its connections never go on here */
    bool (*take_over)(int kept);
    /** Test that connections arrive. NULL: no test. @return false, after a message */
    bool (*check_path)(void);
    /** Finish what must not outlive this process. is_off: no further gate will start */
    void (*stop)(bool is_off);

    /* ---- on a flow (flow.h) ---- */

    size_t part_size; /**< the size of the mode's own part of a flow */
    /** A waiting flow has got its names. Can be NULL */
    void (*named)(struct flow *flow);
    /** NULL: each flow is ready */
    enum standing (*standing)(const struct flow *flow);
    /** Is the program of a waiting flow likely to be there? NULL: otherwise the flow has ended */
    bool (*still_waits)(const struct flow *flow, int64_t now);
    /** It has its claim. is_new: it was waiting, so let it connect */
    void (*admitted)(struct flow *flow, bool is_new);
    /** Answer a waiting flow with a 421. The mode may put that off until a later call. */
    void (*refuse)(struct flow *flow, const char *reason);
    /** Keep it for the next gate. NULL: its connections never go on there */
    void (*save)(struct flow *flow);
    /** Look at it, once in each sweep. */
    void (*check)(struct flow *flow, int64_t now);
    /** What is an open flow doing? SMTP_BUSY: it must not be closed now */
    enum smtp_phase (*phase)(const struct flow *flow);
    /** Close an idle flow in an orderly way. @return false: it is not idle after all */
    bool (*close_idle)(struct flow *flow, const char *reason);
    /** End its connection to the receiver at once. */
    void (*cut)(struct flow *flow, const char *reason);
    /** It ends, so give up what the mode has for it. Its slot is released next. */
    void (*ended)(struct flow *flow);
};
extern const struct mode direct_mode, relay_mode;

/* ---- what `slotshare status` shows (status_file.c) ---- */

/** Publish in the status file that the gate runs. @return false, after a message */
bool status_publish(enum gate_mode mode, bool saved_rules_load);

/** Withdraw that status, because the gate has failed to start. */
void status_withdraw(void);

/** Note that the messages of a connection under this limit cannot be counted.
 * @param is_likely_over  it seems to carry more than the one message that was counted */
void status_note_uncounted_messages(const struct slotshare_limit *limit, bool is_likely_over);

/** Note that a SYN was dropped because conntrack does not follow it. */
void status_note_untracked_syn(void);

/** Forget old notes of both kinds, and update the warning in the status file. Call this often. */
void status_expire_old_notes(void);

/* ---- interfaces and routes (host_networks.c) ---- */

/** A growing array of interface indexes. */
struct devices {
    uint32_t *index;
    size_t count, room;
};

struct host_networks {
    /** The devices with a default route: what arrives there is from other hosts. */
    struct devices uplinks;
    struct devices bridges;
};
extern struct host_networks host_networks;

/** Read the host's interfaces and routes again, and update `host_networks`. */
void host_networks_read(void);

/** Is this address on the link of this interface, and is that a `bridge` or `veth` and no uplink?
 * Any thread may ask. */
bool host_networks_contain_address(uint32_t device, const union address *address);

/* ---- the firewall (nftables.c) ---- */

#define PROBE_ADDRESS "127.0.79.25" /**< for the self-test, with the port of --listen */
#define LOG_UNTRACKED "untracked"   /**< prefix of a logged SYN that has no conntrack entry */
#define LOG_ZONE "zone " /**< prefix of a further copy of a SYN; one bit of its zone follows */

/** Check the settings for the rules. @return false, after a message */
bool firewall_check_settings(void);

/** Load the rules, if they have changed. Call this every few seconds, because they depend on the
 * users, addresses and routes of this host. @return false, after a message */
bool firewall_update(void);

/** Load the rules again if somebody has removed those that outlive the gate. This is cheap.
 * @return false, after a message */
bool firewall_reload_if_removed(void);

/** Has this process loaded the rules? */
bool firewall_is_loaded(void);

/** Let new connections to the relay wait. */
void firewall_hold_new_connections(void);

/** Leave only the rules for the time without a gate. */
void firewall_keep_only_hold_table(void);

/** Remove all rules, also those of an earlier gate. @return false, after a message */
bool firewall_remove(void);

/* ---- keeping the rules current (firewall_upkeep.c) ---- */

/** Start the thread. Until it is stopped, only it may call the functions of nftables.c,
 * host_networks_read() and netlink_dump(). @return false, after a message */
bool firewall_upkeep_start(void);

/** Has it ended, after a message, because it cannot load the rules? */
bool firewall_upkeep_has_failed(void);

/** End the thread, and wait for it. Call this only after a successful start. */
void firewall_upkeep_stop(void);

/* ---- names (reverse_names.c) ---- */

/** Begin to collect the names of addresses from DNS answers. @return false, after a message */
bool reverse_names_start(void);

/** Look up the names in the limits, if these have changed. Call this often. */
void reverse_names_refresh(void);

/** Set the names of a flow that has none yet. @return false: they may be known in a moment */
bool reverse_names_choose(struct flow *flow);

/* ---- programs that have acquired a slot themselves (slot_owner.c) ---- */

/** Start a privileged helper that may inspect other processes, and drop that privilege here.
 * @return false, and errno */
bool slot_owner_start(void);

struct path;

/** Find the process with slots that has a connection: itself, in a child, or in a client.
 * @return 0: there is none */
pid_t slot_owner_find(const struct path *path);

enum { SIBLINGS_MAX = 64 };

/** Find the first of some sockets that is in the same process as this one, with slots or not.
 * @param others  inodes; 0: none
 * @return its index; -1: there is none, or the search would take too long */
int slot_owner_find_socket_of_same_process(uint32_t inode, uid_t user,
                                           const uint32_t others[SIBLINGS_MAX]);

/** Return how many connections of a process have slots. */
uint32_t slot_owner_count_slots(pid_t pid);

/* ---- the segment (segment.c) ---- */

/** Its `uses` are the slots that the gate holds, and its requests in the queue. */
extern struct supervisor gate_segment;

struct segment_facts {
    uint64_t rules; /**< a number that changes when the limits do */
    bool is_clustered;
};
extern struct segment_facts segment_facts;

/** Note the result of a library call, which can show that the segment is lost. */
static inline void gate_segment_note_result(int result) {
    if (gate_segment.result == SLOTSHARE_OK && result_means_segment_is_lost(result)) {
        supervisor_stop_using_segment(&gate_segment, result, clock_ms());
    }
}

/**
 * Open the segment, or close it if it is lost and no longer used. Call this often.
 * @return false: another version needs a new segment, so start again
 */
bool gate_segment_maintain(void);

/** Close the segment, and leave the slots to the next gate. */
void gate_segment_hand_over(void);
