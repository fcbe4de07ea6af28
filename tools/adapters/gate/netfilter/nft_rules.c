/* SPDX-License-Identifier: MIT */
/* Write the rules of nftables, which are in two tables.
 *
 * slotshare_gate chooses the connections that need a slot, and logs or redirects their packets. It
 * belongs to the gate, and is written as a draft (owned_table.h). The direct mode has further such
 * tables: see packet_queue.c. They must have no sets, not even anonymous ones. Sets are not copied
 * from the draft. And some kernels, as that of RHEL 9.0, show the elements only to the table's
 * owner, and then `nft list ruleset` crashes.
 *
 * slotshare_hold stays when the gate is killed. It keeps connection tracking and NAT working. If
 * mail must wait, it also drops the SYN of a connection that no gate has seen. Programs repeat that
 * packet until the next gate runs.
 *
 * Operators save their firewall with `nft list ruleset`, which includes these tables, and load it
 * at each boot. So the rules must load before any interface exists, and a copy of slotshare_hold
 * must not hold mail. It has the same rules as the original, but a listing omits the tokens of a
 * `limit`. The gate empties the bucket `unclaimed`, which refills with one byte a week. A copy
 * begins with a full one, so its first SYN finds tokens, and switches that table off. */
#include "tools/adapters/gate/netfilter/nft_rules.h"

#include <arpa/inet.h>
#include <errno.h>
#include <grp.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "tools/adapters/gate/gate.h"
#include "tools/adapters/gate/netfilter/conntrack.h"

/* A connection is "chosen" if it needs a slot. Both tables find those with the same chains:
 *
 *   host, and forwarded or containers   the hooks that see the SYNs of local programs and of guests
 *   ports                               goes on if the destination is a port for mail
 *   mail                                accepts the exempt users and addresses
 *   lead                                gets the chosen SYNs, and differs by table and mode
 *
 * nft gets all commands as one line, so each statement below ends with a semicolon. In the long
 * formats, the comment on each argument names the chain and the rule that use it. */
#define BEGIN_CHAIN(name) "chain " name " { "
#define END_CHAIN "}; "
#define MATCH_SYN "tcp flags & (syn | ack) == syn "
#define DIGITS "0123456789"

/* ---- the settings, as rules ---- */

/* --listen gives a port, and also the numbers of the gate's two log groups. */
static int listen_port(void) {
    return (int)settings.listen;
}

static int dns_log_group(void) {
    return listen_port();
}

static int packet_log_group(void) {
    return listen_port() - 1;
}

static bool is_number(const char *word, unsigned long maximum) {
    return *word != '\0' && word[strspn(word, DIGITS)] == '\0' &&
           strtoul(word, NULL, 10) <= maximum;
}

/* Write a rule that accepts an address or a network. `field` is "saddr" or "daddr".
 * @return false if the word is no address or network */
static bool write_network_match(FILE *out, const char *field, const char *word) {
    char address[INET6_ADDRSTRLEN];
    struct in6_addr bytes;
    const size_t length = strcspn(word, "/");
    const bool v6 = ip_family(word) == AF_INET6;

    (void)snprintf(address, sizeof address, "%.*s", (int)length, word);
    if (length >= sizeof address || inet_pton(v6 ? AF_INET6 : AF_INET, address, &bytes) != 1) {
        return false;
    }

    const unsigned long prefix_max = v6 ? 128 : 32;
    if (word[length] != '\0' && !is_number(word + length + 1, prefix_max)) {
        return false;
    }

    return fprintf(out, "%s %s %s accept; ", v6 ? "ip6" : "ip", field, word) > 0;
}

static bool write_destination_match(void *out, const char *word) {
    return write_network_match(out, "daddr", word);
}

static bool write_source_match(void *out, const char *word) {
    if (write_network_match(out, "saddr", word)) {
        return true;
    }

    const struct passwd *user = getpwnam(word);
    if (user == NULL && !is_number(word, INT32_MAX)) {
        return false;
    }

    const unsigned long uid = user != NULL ? user->pw_uid : strtoul(word, NULL, 10);
    return fprintf(out, "meta skuid %lu accept; ", uid) > 0;
}

/* ---- this host, as rules ---- */

/* Write rules that accept a group and its members, whose programs ask slotshare for slots
 * themselves. Root is left out even if it is a member, because it also runs all kinds of other
 * programs: see slot_owner.c. */
static void write_exempt_users(FILE *out, const char *group_name) {
    const struct group *group = getgrnam(group_name);
    if (group == NULL) {
        return;
    }

    for (size_t i = 0; group->gr_mem[i] != NULL; i++) {
        const struct passwd *user = getpwnam(group->gr_mem[i]);
        if (user != NULL && user->pw_uid != 0) {
            (void)fprintf(out, "meta skuid %u accept; ", user->pw_uid);
        }
    }
    (void)fprintf(out, "meta skgid %u accept; ", group->gr_gid);
}

/* Mail to this host itself needs no slot, because its mail server acquires one for the delivery. */
static void write_local_address_exemptions(FILE *out) {
    struct ifaddrs *interfaces = NULL;
    char text[INET6_ADDRSTRLEN];

    (void)getifaddrs(&interfaces);
    for (const struct ifaddrs *interface = interfaces; interface != NULL;
         interface = interface->ifa_next) {
        const struct sockaddr *address = interface->ifa_addr;
        if (address == NULL || (interface->ifa_flags & IFF_LOOPBACK) != 0) {
            continue;
        }
        if (inet_ntop(address->sa_family, ip_bytes(address), text, sizeof text) != NULL &&
            strncmp(text, "fe80:", strlen("fe80:")) != 0) {
            (void)write_destination_match(out, text);
        }
    }
    freeifaddrs(interfaces);

    (void)fputs("ip daddr 127.0.0.0/8 accept; ip6 daddr ::1 accept; ip6 daddr fe80::/10 accept; ",
                out);
}

/* A listing turns an index into a name, with which `iif` fails to load while that interface is
 * missing. So use `iifname`, unless nft could misread the name. side: "iif" or "oif" */
static void write_interface_match(FILE *out, const char *side, uint32_t index) {
    static const char plain[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ" DIGITS "._-+@";
    char name[IF_NAMESIZE];

    if (if_indextoname(index, name) != NULL && name[strspn(name, plain)] == '\0') {
        (void)fprintf(out, "%sname \"%s\" ", side, name);
    } else {
        (void)fprintf(out, "%s %u ", side, index);
    }
}

/* What arrives by a default route is from other hosts, even if the interface is a bridge. */
static void write_accept_from_uplinks(FILE *out) {
    for (size_t i = 0; i < host_networks.uplinks.count; i++) {
        write_interface_match(out, "iif", host_networks.uplinks.index[i]);
        (void)fputs("accept; ", out);
    }
}

/* ---- the tables ---- */

/* The priorities of the chains that choose connections. Those of slotshare_gate run after other
 * NAT, which thus has precedence, and those of slotshare_hold follow. */
enum { AFTER_NAT = -90, AFTER_GATE = -80 };

/* These priorities interleave with those of the chains in packet_queue.c. */
#define BEFORE_INSPECT_IN "1999999999" /* just before the input chain `inspect_in` */
#define BEFORE_INSPECT_OUT "-401"      /* just before the postrouting chain `inspect_out` */
#define AFTER_ADMIT "2000000002"       /* just after `admit`, which labels the SYNs that may pass */

/* How many bytes of a packet with the program's data are copied to the log. */
#define LOGGED_DATA_BYTES "128"

/* Write a rule for each kind of interface that containers have. side: "iif" or "oif" */
static void write_container_rules(FILE *out, const char *side, const char *rest) {
    (void)fprintf(out, "meta %skind \"bridge\" %s; meta %skind \"veth\" %s; ", side, rest, side,
                  rest);
}

/* Write the chains `ports` and `mail`, which go to the chain `lead` for a chosen connection. */
static bool write_match_chains(FILE *out) {
    (void)fputs(BEGIN_CHAIN("mail"), out);
    if (!gate_parse_option_list("except-to", settings.except_to,
                                "an address or a network, such as 192.0.2.0/24",
                                write_destination_match, out) ||
        !gate_parse_option_list("except-from", settings.except_from,
                                "a user, an address or a network", write_source_match, out)) {
        return false;
    }

    write_exempt_users(out, "slotshare");
    /* This group is for programs such as Postfix, which have no access to the segment. */
    write_exempt_users(out, "slotshare-exempt");
    write_local_address_exemptions(out);

    (void)fputs("ct status dnat accept; goto lead; " END_CHAIN BEGIN_CHAIN("ports"), out);
    for (uint32_t i = 0; i < MAIL_PORTS + settings.further.count; i++) {
        (void)fprintf(out, "tcp dport %u goto mail; ", smtp_ports_get(&settings.further, i));
    }
    (void)fputs(END_CHAIN, out);
    return true;
}

/* Write the hooks of the relay, and the chains behind them. type: "nat" or "filter" */
static bool write_relay_match_rules(FILE *out, const char *type, int priority) {
    const bool ok = write_match_chains(out);
    (void)fprintf(out,
                  "chain host { type %s hook output priority %d; " MATCH_SYN
                  "meta mark != %d goto ports; }; "
                  "chain containers { type %s hook prerouting priority %d; ",
                  type, priority,  /* host */
                  GATE_MARK,       /* not the relay's own connections */
                  type, priority); /* containers, which ends below */
    write_accept_from_uplinks(out);

    /* The last test leaves out connections between containers of one network. */
    write_container_rules(
        out, "iif", MATCH_SYN "fib daddr type unicast fib daddr . iif oif missing goto ports");
    (void)fputs(END_CHAIN, out);
    return ok;
}

enum {
    UNCLAIMED_BYTES = 120, /* the size of the bucket `unclaimed`: room for any SYN without data */
    DATAGRAM_BYTES = 28,   /* an empty UDP datagram, which is smaller than any SYN */
    BEFORE_ALL = -500      /* the priority of the chain that empties the bucket */
};

/* Write what a copy of slotshare_hold needs to notice that it is one. Its chain `lead` must begin
 * with ACCEPT_IF_COPY. */
static void write_copy_detection_rules(FILE *out) {
    (void)fprintf(out,
                  "limit unclaimed { rate 1 bytes/week burst %d bytes; }; "
                  "set copied { type inet_proto; size 2; flags dynamic; }; "
                  "chain claim { type filter hook output priority %d; "
                  "ip daddr " PROBE_ADDRESS " meta mark %d goto drain; }; "
                  "chain drain { limit name \"unclaimed\" drop; drop; }; ",
                  UNCLAIMED_BYTES, BEFORE_ALL, GATE_MARK);
}

#define ACCEPT_IF_COPY                                                                             \
    "limit name \"unclaimed\" add @copied { meta l4proto }; meta l4proto @copied accept; "

/* Empty the bucket `unclaimed` (see the head comment), by sending datagrams through it. A reload
 * of the rules keeps the bucket as it is, and while the gate runs no SYN reaches it. */
void nft_rules_mark_hold_table_as_original(void) {
    static bool has_failed;
    if (!settings.holds) {
        return;
    }

    const int mark = GATE_MARK;
    const struct sockaddr_in to = {.sin_family = AF_INET,
                                   .sin_port = htons((uint16_t)settings.listen),
                                   .sin_addr.s_addr = inet_addr(PROBE_ADDRESS)};
    const int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

    /* The chain `drain` drops each datagram, which sendto() reports as EPERM. */
    bool ok = fd >= 0 && setsockopt(fd, SOL_SOCKET, SO_MARK, &mark, sizeof mark) == 0;
    for (int i = 0; ok && i <= UNCLAIMED_BYTES / DATAGRAM_BYTES; i++) {
        ok = sendto(fd, "", 0, 0, (const struct sockaddr *)&to, sizeof to) == 0 || errno == EPERM;
    }

    if (!ok && !has_failed) {
        service_log("cannot send to " PROBE_ADDRESS ": %s; until the interface lo is up, mail "
                    "passes if this process is killed",
                    strerror(errno));
    }
    has_failed = !ok;
    (void)close(fd);
}

static bool write_relay_mode_table(FILE *out) {
    (void)fprintf(out, "chain lead { meta l4proto tcp redirect to :%d; }; ", listen_port());
    return write_relay_match_rules(out, "nat", AFTER_NAT);
}

/* If mail must wait while no gate runs, write the chain `lead` that drops each chosen SYN. */
static void write_relay_hold_lead(FILE *out) {
    if (settings.holds) {
        write_copy_detection_rules(out);
        (void)fputs("chain lead { " ACCEPT_IF_COPY "drop; }; ", out);
    }
}

/* The chain `ends` changes no packet. As a NAT chain, it keeps NAT working after slotshare_gate has
 * gone, and its rule does the same for connection tracking. nftables.c also looks for that rule, to
 * see whether the table still exists. */
static bool write_relay_hold_table(FILE *out) {
    (void)fputs("chain ends { type nat hook output priority 0; ct state invalid accept; }; ", out);
    write_relay_hold_lead(out);

    if (!settings.holds) {
        return true; /* mail passes without a gate, so no connection needs to be chosen */
    }
    return write_relay_match_rules(out, "filter", AFTER_GATE);
}

/* With br_netfilter, the forward hook also sees frames that a bridge only switches. The rules name
 * each bridge, because Linux before 5.19 refuses `fib ... oif` in this hook. */
static bool write_direct_match_rules(FILE *out, int priority) {
    const bool ok = write_match_chains(out);

    (void)fputs(BEGIN_CHAIN("guests"), out);
    write_accept_from_uplinks(out);
    for (size_t i = 0; i < host_networks.bridges.count; i++) {
        write_interface_match(out, "iif", host_networks.bridges.index[i]);
        write_interface_match(out, "oif", host_networks.bridges.index[i]);
        (void)fputs("accept; ", out);
    }

    write_container_rules(out, "iif", "fib daddr type unicast goto ports");
    (void)fprintf(out,
                  END_CHAIN /* of guests */
                  "chain host { type filter hook output priority %d; " MATCH_SYN "goto ports; }; "
                  "chain forwarded { type filter hook forward priority %d; " MATCH_SYN
                  "goto guests; }; ",
                  priority, priority);
    return ok;
}

/* Not all kernels log a packet's conntrack zone, so log a SYN once for each bit of its zone. */
static void write_conntrack_zone_log_rules(FILE *out, int group) {
    (void)fputs(BEGIN_CHAIN("zone") "ct original zone 0 accept; ", out);
    for (unsigned bit = 1; bit <= UINT16_MAX; bit <<= 1) {
        (void)fprintf(out,
                      "ct original zone & %u != 0 log prefix \"" LOG_ZONE
                      "%u\" group %d queue-threshold 1; ",
                      bit, bit, group);
    }
    (void)fputs(END_CHAIN, out);
}

/* Write the chains that log the packets of an admitted connection: `watch` for its resets, SYN-ACKs
 * and FINs, and `written` for its data. The FINs and data of an inspected connection are not
 * logged, because they go to the queue. "queue-threshold 1" delivers a packet at once. */
static void write_admitted_log_chains(FILE *out, int group) {
    (void)fprintf(out,
                  "chain watch { "
                  "tcp flags & rst != 0 log group %d queue-threshold 1 accept; "
                  "tcp flags & syn != 0 log group %d accept; "
                  "ct label %d accept; "
                  "tcp flags & fin != 0 log group %d queue-threshold 1 accept; }; "
                  "chain written { "
                  "ct label %d accept; "
                  "ct direction reply log group %d accept; "
                  "log group %d snaplen " LOGGED_DATA_BYTES "; }; ",
                  group,           /* watch: a reset */
                  group,           /* watch: a SYN-ACK */
                  LABEL_INSPECTED, /* watch: skip if inspected */
                  group,           /* watch: a FIN */
                  LABEL_INSPECTED, /* written: skip if inspected */
                  group,           /* written: the receiver's data */
                  group);          /* written: the program's data */
}

/* Write the chain that separates SYNs, FINs and resets from the data of admitted connections. */
static void write_chosen_chain(FILE *out) {
    (void)fprintf(out,
                  "chain chosen { tcp flags & (syn | rst | fin) != 0 goto control; "
                  "tcp flags & psh != 0 ct label %d goto written; }; ",
                  LABEL_ADMITTED);
}

/* Write the chain `control`, which logs a SYN, and drops a SYN-ACK unless its connection is
 * admitted. Also write the hooks `watch_in` and `watch_out`. The latter drops the program's packets
 * after a refusal. */
static void write_control_chain_and_log_hooks(FILE *out, int group) {
    const char *after_syn = settings.has_zones ? "goto zone" : "accept";

    (void)fprintf(out,
                  "chain control { " MATCH_SYN "log group %d queue-threshold 1 %s; "
                  "ct label %d goto watch; "
                  "tcp flags & syn != 0 drop; }; "
                  "chain watch_in { type filter hook input priority " BEFORE_INSPECT_IN "; "
                  "ct label %d goto chosen; }; "
                  "chain watch_out { type filter hook postrouting priority " BEFORE_INSPECT_OUT "; "
                  "ct label %d ct direction original drop; "
                  "ct label %d goto chosen; }; ",
                  group, after_syn, /* control: log a SYN */
                  LABEL_ADMITTED,   /* control: goto watch */
                  LABEL_CHOSEN,     /* watch_in: goto chosen */
                  LABEL_REFUSED,    /* watch_out: drop */
                  LABEL_CHOSEN);    /* watch_out: goto chosen */
}

/* Write the chains that copy packets of chosen connections to the log. It gets each SYN before
 * source NAT, and FINs and resets at once. Of the data it gets the last packet of each write, in
 * batches. A packet takes one of these ways:
 *
 *   watch_in, watch_out -> chosen -> control -> watch   if it has SYN, FIN or RST
 *   watch_in, watch_out -> chosen -> written            otherwise, if it has PSH */
static void write_log_rules(FILE *out, int group) {
    write_admitted_log_chains(out, group);
    write_chosen_chain(out);
    write_control_chain_and_log_hooks(out, group);
}

static bool write_direct_mode_table(FILE *out) {
    const int group = packet_log_group();

    (void)fprintf(out,
                  "chain lead { "
                  "ct state invalid,untracked log prefix \"" LOG_UNTRACKED "\" group %d drop; "
                  "ct label set %d; }; "
                  "chain probe { type filter hook output priority %d; "
                  "ip daddr " PROBE_ADDRESS " tcp dport %d " MATCH_SYN "ct label set %d; }; ",
                  group,         /* lead: log and drop */
                  LABEL_CHOSEN,  /* lead: set the label */
                  AFTER_NAT,     /* probe: the priority */
                  listen_port(), /* probe: the port */
                  LABEL_CHOSEN); /* probe: set the label */

    if (settings.has_zones) {
        write_conntrack_zone_log_rules(out, group);
    }
    write_log_rules(out, group);
    return write_direct_match_rules(out, AFTER_NAT);
}

/* Write the chains that hold mail in the direct mode: `lead` labels a SYN as chosen, and `unseen`
 * drops it unless a gate has admitted it in between. */
static void write_direct_holding_chains(FILE *out) {
    (void)fprintf(out,
                  "chain lead { "
                  "ct label %d accept; " ACCEPT_IF_COPY "ct state invalid,untracked drop; "
                  "ct label set %d; }; "
                  "chain unseen { type filter hook postrouting priority " AFTER_ADMIT "; "
                  "ct label %d accept; "
                  "ct label %d " MATCH_SYN "drop; }; ",
                  LABEL_CHOSEN,   /* lead: accept if it has the label */
                  LABEL_CHOSEN,   /* lead: set the label */
                  LABEL_ADMITTED, /* unseen: accept */
                  LABEL_CHOSEN);  /* unseen: drop */
}

/* Without a gate, the label lets the next one find the connections that have passed. Mail for
 * containers of this host waits, too, because only a gate knows whether a limit names them. */
static bool write_direct_hold_table(FILE *out) {
    if (!settings.holds) {
        (void)fprintf(out, "chain lead { ct label set %d; }; ", LABEL_CHOSEN);
    } else {
        write_copy_detection_rules(out);
        write_direct_holding_chains(out);
    }
    return write_direct_match_rules(out, AFTER_GATE);
}

/* The log gets the DNS answers that this host receives, and those that it gives to containers. */
static void write_dns_log_rules(FILE *out, int group) {
    (void)fprintf(out,
                  "chain answer { meta l4proto udp log group %d; meta l4proto tcp log group %d; "
                  "}; " BEGIN_CHAIN("own_answer"),
                  group, group);
    write_container_rules(out, "oif", "goto answer");
    (void)fputs(END_CHAIN /* of own_answer */
                "chain answers { type filter hook prerouting priority 0; "
                "th sport 53 ct direction reply goto answer; }; "
                "chain own_answers { type filter hook output priority 0; "
                "th sport 53 ct direction reply goto own_answer; }; ",
                out);
}

/* The draft has an owner, so that no flush empties it before it is copied. It must not also be
 * dormant: nft 1.0.6 lists two flags in a form that it cannot load. */
static bool write_draft_table(FILE *out) {
    (void)fputs("table " DRAFT_TABLE " { flags owner; ", out);
    const bool ok = settings.relay ? write_relay_mode_table(out) : write_direct_mode_table(out);
    write_dns_log_rules(out, dns_log_group());
    (void)fputs("}", out);
    return ok;
}

/* Create the table if it is missing, so that it can be flushed, and then fill it. */
static bool write_hold_table(FILE *out) {
    (void)fputs("table " HOLD_TABLE "; flush table " HOLD_TABLE "; table " HOLD_TABLE " { ", out);
    const bool ok = settings.relay ? write_relay_hold_table(out) : write_direct_hold_table(out);
    (void)fputs(settings.holds ? "}; flush set " HOLD_TABLE " copied" : "}", out);
    return ok;
}

/* @return NULL, after a message */
static char *write_to_string(bool (*write_table)(FILE *out)) {
    char *text = NULL;
    size_t size = 0;
    FILE *out = open_memstream(&text, &size);
    if (out == NULL) {
        service_log("out of memory");
        return NULL;
    }

    const bool ok = write_table(out);
    if (fclose(out) != 0 || !ok) {
        free(text);
        return NULL;
    }
    return text;
}

bool nft_rules_write_commands(struct nft_commands *out) {
    *out = (struct nft_commands){0};
    host_networks_read();

    char *draft = write_to_string(write_draft_table);
    if (draft == NULL) {
        return false;
    }
    char *hold = write_to_string(write_hold_table);
    if (hold == NULL) {
        free(draft);
        return false;
    }

    *out = (struct nft_commands){.draft = draft, .hold = hold};
    return true;
}
