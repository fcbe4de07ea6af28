/* SPDX-License-Identifier: MIT */
/* Warnings of files that are valid, but probably not meant so. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "tests/limiter/conf/support.h"

#define MAX "cluster_max_outbound_connections = "
#define RATE "cluster_outbound_throttle_messages = "
#define LIMIT "[limit \"x\"]\n"
#define POOL "[binding_group \"pool\"]\nbindings = ip1 ip2\n"
#define EACH LIMIT "count_per = host\n" MAX "5\n"
#define PAGE "[node]\nhttp = http://"
#define THREE                                                                                      \
    "[node]\nname = a\n[cluster]\nreplicate = outbound_domains\ntls = off\nmember a = "            \
    "tcp://127.0.0.1:1\nmember b = tcp://127.0.0.1:2\nmember c = tcp://127.0.0.1:3\n"
#define NO_HOST(name)                                                                              \
    "1: host " name " probably never matches, because it looks like the domain of addresses: "     \
    "write it as a domain, or name the hosts that 'slotshare mx " name "' lists"
#define NO_BINDING                                                                                 \
    "1: \"a@b.example\" probably never matches: a binding is no sender's address, but the name "   \
    "under which the mail server sends, such as a transport of Postfix. For a sender, write "      \
    "senders = NAME in a [limit], or first = sender:NAME"
#define OPEN_PAGE(host)                                                                            \
    "2: untrusted hosts may reach http://" host ":80, and the status page has no login: write an " \
    "address of your own network, or http://*:80 if only your network reaches this host"

TEST(probably_a_mistake) {
    static const struct {
        const char *text, *warning; /* NULL: none */
    } rows[] = {
        {POOL LIMIT "bindings = ip3 pool\n" MAX "9\n",
         "3: \"pool\" is a binding_group, and no binding of it: write \"bindings = ip1 ip2\""},
        {"[binding_group \"pool\"]\nbindings = pool ip2\n" LIMIT "bindings = pool\n" MAX "9\n",
         NULL},
        {LIMIT "bindings = *-new\n" MAX "9\n",
         "1: \"*-new\" is the name of one binding: a pattern ends in *, and only domains and hosts "
         "can have exceptions"},
        {"[host \"gmail.com\"]\n" MAX "9\n", NO_HOST("gmail.com")},
        {LIMIT "hosts = google.com *.google.com\n" MAX "9\n", NULL},
        {LIMIT "hosts = web.de\n" MAX "9\n", NO_HOST("web.de")},
        {LIMIT "hosts = yahoo.co.uk\n" MAX "9\n", NO_HOST("yahoo.co.uk")},
        {LIMIT "hosts = smtp.google.com mx.web.de *.co.uk *.com relay.lan relay\ndomains = "
               "gmail.com\n" MAX "9\n",
         NULL},
        {"[binding \"a@b.example\"]\n" MAX "9\n", NO_BINDING},
        {LIMIT "bindings = a@b.example\n" MAX "9\n", NO_BINDING},
        {LIMIT "bindings = new-* old\n" MAX "9\n", NULL},
        {LIMIT "bindings = 'bulk'\n" MAX "9\n", "1: \"'bulk'\" is the name of one binding: write "
                                                "names without quotes, and plain spaces between "
                                                "them"},
        {LIMIT "bindings = ip1;ip2\n" MAX "9\n", "1: \"ip1;ip2\" is the name of one binding: write "
                                                 "names without quotes, and plain spaces between "
                                                 "them"},
        {LIMIT "bindings = \xe2\x80\x9c"
               "bulk\xe2\x80\x9d\n" MAX "9\n",
         "1: \"\xe2\x80\x9c"
         "bulk\xe2\x80\x9d\" is the name of one binding: write names without quotes, and plain "
         "spaces between "
         "them"},
        {LIMIT "bindings = ip1\xc2\xa0ip2\n" MAX "9\n", NULL},
        {LIMIT MAX "9\nfirst = 'bulk'\n", "3: \"'bulk'\" is the name of one binding: write names "
                                          "without quotes, and plain spaces between them"},
        {"[defaults]\nfirst = !bulk\n", "2: \"!bulk\" is the name of one binding: a pattern ends "
                                        "in *, and only domains and hosts can have exceptions"},
        {LIMIT "hours = Mon-Fri 9-5:30 UTC\n",
         "2: hours = Mon-Fri 9-5:30 UTC: this lasts overnight, until 05:30 the next morning: for "
         "the afternoon, write 17:30"},
        {LIMIT "hours = 22-6 9-0 UTC\n", NULL},
        {LIMIT "hours = 9:3-17 UTC\n",
         "2: hours = 9:3-17 UTC: write minutes with two digits, because 9:3 means 09:03"},
        {"[binding \"a*\"]\n" MAX "9\n",
         "1: \"a*\" is the name of one binding here: for a pattern, write a [limit] with "
         "\"bindings = a*\""},
        {LIMIT "hosts = mx.example 192.0.2.1\n" MAX "9\n",
         "1: 192.0.2.1 counts only mail that is routed to this address, not the hosts that have "
         "it: "
         "list their names"},
        {"[global]\n" MAX "9\n" RATE "1/3\n",
         "3: this rate counts all domains together, and connections are counted for each domain: "
         "for a rate of each domain, write a [limit] with \"count_per = domain\""},
        {"[global]\n" RATE "1/3\n", NULL},
        {EACH "[host \"*.big.example\"]\n" MAX "50\n",
         "5: these 50 cannot be reached, because [limit \"x\"] allows 5: if that is meant as a "
         "default, write it in [global], or except this host there"},
        {EACH "hosts = !*.big.example\n[host \"*.big.example\"]\n" MAX "50\n", NULL},
        {EACH "[host \"big.example\"]\n" MAX "4\n", NULL},
        {EACH "domains = !own.example\n[host \"big.example\"]\n" MAX "50\n", NULL},
        {"[defaults]\ntoo_many = 421 .*too many\n",
         "2: too_many = 421 .*too many: this is plain text, not a regular expression, so it "
         "probably never matches"},
        {"[defaults]\ntoo_many = 421 4.7.0 slow down (RL0000)\nblocked = 550 [TSS04]\n", NULL},
        {PAGE "0.0.0.0:80\n", OPEN_PAGE("0.0.0.0")},
        {PAGE "[::]:80\n", OPEN_PAGE("[::]")},
        {PAGE "172.32.0.1:80\n", OPEN_PAGE("172.32.0.1")},
        {PAGE "[2001:db8::1]:80\n", OPEN_PAGE("[2001:db8::1]")},
        {THREE LIMIT RATE "30/86401\n[global]\n" RATE "9/60\n", NULL},
        {THREE LIMIT "outbound_throttle_messages = 10/86401\n[global]\n" RATE "9/60\n", NULL},
        {THREE LIMIT RATE "30/86401\n", NULL},
        {PAGE "*:80\n", NULL},
        {PAGE "mta1.example:80\n", NULL},
        {PAGE "127.0.0.1:80\n", NULL},
        {PAGE "10.0.0.1:80\n", NULL},
        {PAGE "100.64.0.1:80\n", NULL},
        {PAGE "172.31.0.1:80\n", NULL},
        {PAGE "192.168.0.1:80\n", NULL},
        {PAGE "169.254.0.1:80\n", NULL},
        {PAGE "[::1]:80\n", NULL},
        {PAGE "[fd00::1]:80\n", NULL},
        {PAGE "[fe80::1]:80\n", NULL},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        struct conf *conf = support_conf(rows[i].text);
        assert_int_equal(conf->warnings.count, rows[i].warning != NULL ? 1 : 0);
        if (rows[i].warning != NULL) {
            assert_string_equal(strchr(conf->warnings.line[0], ':') + 1, rows[i].warning);
        }
    }
}
