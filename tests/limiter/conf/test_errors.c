/* SPDX-License-Identifier: MIT */
/* Errors in lines, sections and limits, with their line and text. One pass must find all errors of
 * a file. */
#include "tests/limiter/conf/support.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define MAX "cluster_max_outbound_connections = "
#define SECTIONS                                                                                   \
    "the sections are [node], [cluster], [defaults], [global], [binding \"B\"], [domain \"D\"], "  \
    "[host \"H\"],"                                                                                \
    " [binding \"B\" domain \"D\"], [binding \"B\" host \"H\"], [limit \"L\"]"                     \
    " and [binding_group \"G\"]\n"
#define NO_OPTION                                                                                  \
    ": no \"option = value\": write one on this line, whole (values do not go on over several "    \
    "lines), or begin the line with ';' to make it a comment\n"
#define CLUSTER                                                                                    \
    "[node]\nname = a\n[cluster]\ntls = off\ninsecure = yes\nmember a = tcp://h:1\n" /* six lines  \
                                                                                      */

TEST(section_headers) {
    const struct support_wrong rows[] = {
        {"[nodes]\nname = x\nfoo = 1\n", "1: unknown section [nodes]: " SECTIONS},
        {"[]\n", "1: unknown section []: " SECTIONS},
        {"[\n", "1: unknown section [: " SECTIONS},
        {"[a_very_long_keyword \"x\"]\n",
         "1: unknown section [a_very_long_keyword \"x\"]: " SECTIONS},
        {"[domain \"d\" binding \"b\"]\n",
         "1: unknown section [domain \"d\" binding \"b\"]: " SECTIONS},
        {"[host \"h\" host \"h\"]\n", "1: unknown section [host \"h\" host \"h\"]: " SECTIONS},
        {"[binding \"b\" domain \"d\" host \"h\"]\n",
         "1: section [binding \"b\" domain \"d\" host \"h\"]: after the name there must be a "
         "']'\n"},
        {"[host edge.omniti.com]\n",
         "1: section [host edge.omniti.com]: write names in quotes: [host \"mx.example.net\"]\n"},
        {"[host \"h]\n", "1: section [host \"h]: the quote that ends the name is missing\n"},
        {"[binding \"b\" host h]\n",
         "1: section [binding \"b\" host h]: write names in quotes: [host \"mx.example.net\"]\n"},
        {"[host \"h\"\n", "1: section [host \"h\": the ']' at its end is missing\n"},
        {"[global\n", "1: section [global: the ']' at its end is missing\n"},
        {"[global] " MAX "3\n", "1: section [global] " MAX
                                "3: there is text after its ']': write options on lines of their "
                                "own\n"},
        {"[host]\n", "1: section [host]: a name is missing; " SECTIONS},
        {"[binding \"b\" host]\n", "1: section [binding \"b\" host]: a name is missing; " SECTIONS},
        {"[binding_group]\n", "1: section [binding_group]: a name is missing; " SECTIONS},
        {"[global \"g\"]\n", "1: section [global \"g\"]: it has no name; " SECTIONS},
    };
    SUPPORT_WRONG(rows);
}

TEST(names_in_headers) {
    const struct support_wrong rows[] = {
        {"[host \"\"]\n", "1: the host has no name: write one\n"},
        {"[binding \"\" domain \"\"]\n", "1: the binding has no name: write one\n"
                                         "1: the domain has no name: write one\n"},
        {"[binding \"a b\"]\n", "1: \"a b\" is not the name of a binding: names hold no space, "
                                "quote, comma or control character\n"},
        {"[domain \"a,b\"]\n", "1: \"a,b\" is not the name of a domain: names hold no space, "
                               "quote, comma or control character\n"},
        {"[host \".\"]\n", "1: \".\" is not the name of a host: names hold no space, quote, comma "
                           "or control character\n"},
        {"[binding_group \"a b\"]\nbindings = x\n",
         "1: \"a b\" is not the name of a binding_group: names hold no space, quote, comma or "
         "control character\n"},
        /* a header with a wrong name does not prevent checks of its options */
        {"[host \"a b\"]\n" MAX "x\n",
         "1: \"a b\" is not the name of a host: names hold no space, quote, comma or control "
         "character\n"
         "2: cluster_max_outbound_connections = x: write -1 (unlimited), 0 (closed) or a number up "
         "to 1048574\n"},
    };
    SUPPORT_WRONG(rows);
}

/* Names that are one character too long. */
TEST(names_that_are_too_long) {
    static const struct {
        const char *form, *what;
        int max;
    } rows[] = {
        {"[binding \"%s\"]\n", "binding", SLOTSHARE_BINDING_MAX},
        {"[binding_group \"%s\"]\nbindings = b\n", "binding_group", SLOTSHARE_BINDING_MAX},
        {"[domain \"%s\"]\n", "domain", SLOTSHARE_DOMAIN_MAX},
        {"[host \"%s\"]\n", "host", SLOTSHARE_DOMAIN_MAX},
        {"[node]\nname = %s\n", "node", SLOTSHARE_BINDING_MAX},
        {"[binding_group \"g\"]\nbindings = %s b\n", "binding", SLOTSHARE_BINDING_MAX},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        char name[300];
        char text[400];
        char errors[500];
        memset(name, 'n', sizeof name);
        name[rows[i].max + 1] = '\0';
        (void)snprintf(text, sizeof text, rows[i].form, name);
        (void)snprintf(errors, sizeof errors,
                       "%d: the name of the %s is longer than %d characters: \"%s\"\n",
                       strncmp(strchr(text, '\n') + 1, "name", 4) == 0 || i == 5 ? 2 : 1,
                       rows[i].what, rows[i].max, name);
        support_errors(text, errors);
        name[rows[i].max] = '\0';
        (void)snprintf(text, sizeof text, rows[i].form, name);
        (void)support_conf(text);
    }
}

TEST(sections_that_stand_twice) {
    const struct support_wrong rows[] = {
        {"[node]\n[global]\n[NODE]\n", "3: [node] is defined twice, first in line 1: merge them\n"},
        {CLUSTER "[cluster]\nreserve = x\n",
         "7: [cluster] is defined twice, first in line 3: merge them\n"
         "8: reserve = x: write a whole percentage from 0% to 100%\n"},
        {"[global]\n\n[Global]\n" MAX "1\n[global]\n",
         "3: [global] is defined twice, first in line 1: merge them\n"
         "5: [global] is defined twice, first in line 3: merge them\n"},
        {"[domain \"Yahoo.com\"]\n[domain \"yahoo.com.\"]\n",
         "2: [domain \"yahoo.com\"] is defined twice, first in line 1: merge them\n"},
        {"[host \"h\"]\n[domain \"h\"]\n[host \"H\"]\n",
         "3: [host \"h\"] is defined twice, first in line 1: merge them\n"},
        {"[binding \"b\"]\n[binding \"B\"]\n[binding \"b\"]\n",
         "3: [binding \"b\"] is defined twice, first in line 1: merge them\n"},
        {"[binding \"b\" host \"h\"]\n[binding \"b\" host \"h\"]\n"
         "[binding \"b\" domain \"h\"]\n[binding \"b\" domain \"h\"]\n",
         "2: [binding \"b\" host \"h\"] is defined twice, first in line 1: merge them\n"
         "4: [binding \"b\" domain \"h\"] is defined twice, first in line 3: merge them\n"},
        {"[binding_group \"g\"]\nbindings = a\n[binding_group \"g\"]\nbindings = b\n",
         "3: [binding_group \"g\"] is defined twice, first in line 1: merge them\n"},
    };
    SUPPORT_WRONG(rows);
}

TEST(options_in_general) {
    const struct support_wrong rows[] = {
        {"name = a\n[node]\n",
         "1: option \"name\" is before the first section: put it under one\n"},
        {"[node]\nmember a = tcp://h:1\n",
         "2: unknown option \"member a\": this section has name, "
         "segment, directory, state, follow, log, "
         "log_level, listen, "
         "http, record_senders, ignore_connections_to, source_address, counters, counters_max, "
         "owners, slots\n"},
        {CLUSTER "slots = 3\n",
         "7: unknown option \"slots\": this section has name, replicate, member NAME, witness "
         "NAME, reserve, session, drain, take_over_after, tls, insecure, certificate, key, ca\n"},
        {"[host \"h\"]\nserver_max_outbound_connections = 3\n",
         "2: unknown option \"server_max_outbound_connections\": did you mean "
         "\"connections\"?\n"},
        {"[limit \"l\"]\nconections = 3\nfirst = a\n",
         "2: unknown option \"conections\": did you mean \"connections\"?\n"},
        {"[limit \"l\"]\nMessage-Rate = 3\n",
         "2: unknown option \"Message-Rate\": did you mean \"message_rate\"?\n"},
        {"[limit \"l\"]\nconnections = 3\nhsots = a\n",
         "3: unknown option \"hsots\": did you mean \"hosts\"?\n"},
        {"[limit \"l\"]\nmax_connections = 3\n",
         "2: unknown option \"max_connections\": did you mean \"connections\"?\n"},
        {"[limit \"l\"]\n" MAX "3\nconnections = 4\n",
         "3: connections is set twice in this section, first in line 2: remove one\n"},
        {"[host \"h\"]\nspeed = 3\n",
         "2: unknown option \"speed\": this section has "
         "cluster_max_outbound_connections, connections, max_outbound_connections, "
         "cluster_outbound_throttle_connections, connection_rate, "
         "cluster_outbound_throttle_messages, message_rate, "
         "outbound_throttle_connections, outbound_throttle_messages, "
         "cluster_outbound_throttle_recipients, recipient_rate, outbound_throttle_recipients, "
         "count_per, "
         "enforce, back_off, warm_up, hours, first\n"},
        {"[host \"h\"]\n"
         "cluster_max_outbound_connections now = 3\n",
         "2: unknown option \"cluster_max_outbound_connections now\": did you mean "
         "\"cluster_max_outbound_connections\"?\n"},
        {"[binding_group \"g\"]\nbindings = a\nbinding = b\n",
         "3: unknown option \"binding\": did you mean \"bindings\"?\n"},
        {"[node]\n= 3\n",
         "2: unknown option \"\": this section has name, segment, directory, "
         "state, follow, log, log_level, "
         "listen, http, record_senders, ignore_connections_to, source_address, counters, "
         "counters_max, owners, slots\n"},
        {"[node]\nhttp = 127.0.0.1:80\n", "2: 127.0.0.1:80 is not an address: it does not begin "
                                          "with http://; write http://HOST:PORT\n"},
        {"[node]\nhttp = http://127.0.0.1\n", "2: http://127.0.0.1 is not an address: it has no "
                                              "port; write http://HOST:PORT\n"},
        {"[node]\nslots =\n", "2: slots has no value: write one after '='\n"},
        {"[node]\nslots = ; 3\n", "2: slots has no value: write one after '='\n"},
        {"[node]\nname = a\nslots = 70000\nNAME = b\n",
         "4: name is set twice in this section, first in line 2: remove one\n"},
        {"[host \"h\"]\n" MAX "1\nCluster_Max_Outbound_Connections = 1\n",
         "3: cluster_max_outbound_connections is set twice in this section, first in line 2: "
         "remove one\n"},
    };
    SUPPORT_WRONG(rows);
}

/* Lines that are neither options nor comments. */
TEST(lines) {
    const struct support_wrong rows[] = {
        {"[node]\nname\n", "2" NO_OPTION},
        {"[node]\nname ;= a\n", "2" NO_OPTION},
        {"[node]\nname a", "2" NO_OPTION},
        {"[binding_group \"g\"]\nbindings = a\n  b\n", "3" NO_OPTION},
        {"[node]\nname: a\n", "2: ':' after \"name\": write \"option = value\", with '='\n"},
        {"[node]\nname =#a\n", "2: name has no value: write one after '='\n"},
        {"[defaults]\ntoo_many = a #5\n", "2: '#' after a text: begin a comment with ';', or write "
                                          "only the text before the '#'\n"},
        {"[node]\nname = a\001\n",
         "2: holds the control character 0x01: save the file as plain text (UTF-8)\n"},
        {"[node]\rname = a\r",
         "1: holds the control character 0x0d: save the file as plain text (UTF-8)\n"},
        {"; \x7f\n", "1: holds the control character 0x7f: save the file as plain text (UTF-8)\n"},
        {"[node]\nnames = a\n", "2: unknown option \"names\": did you mean \"name\"?\n"},
    };
    SUPPORT_WRONG(rows);
    static const char with_nul[] = "[node]\nname = a\0b\n[nodd]\n";
    support_errors_in(with_nul, sizeof with_nul - 1,
                      "2: the file is UTF-16, or no text (byte 0x00): save it as UTF-8\n"
                      "3: unknown section [nodd]: " SECTIONS);
}

#define NOT_UTF8(line, byte, column)                                                               \
    line ": the file has another encoding (byte " byte " in column " column "): save it as "       \
         "UTF-8\n"

TEST(bytes_that_are_not_utf_8) {
    static const struct support_wrong rows[] = {
        {"[limit \"l\"]\nbindings = a\xa0z\n" MAX "1\n", NOT_UTF8("2", "0xa0", "13")},
        {"[binding \"caf\xe9\"]\n" MAX "1\n", NOT_UTF8("1", "0xe9", "14")},
        {"[host \x93mx.example\x94]\n" MAX "1\n", NOT_UTF8("1", "0x93", "7")},
        {"\xa0; a comment\n", NOT_UTF8("1", "0xa0", "1")},
        {"[node]\nstate = /a#\xe9\n", NOT_UTF8("2", "0xe9", "12")},
        {"[node]\nstate = /\xe0\x82\xa0z\n", NOT_UTF8("2", "0xe0", "10")}, /* too long a form */
        {"[node]\nstate = /\xed\xa0\x80\n", NOT_UTF8("2", "0xed", "10")},  /* a surrogate */
        {"[node]\nstate = /\xf4\x90\x80\x80\n", NOT_UTF8("2", "0xf4", "10")},
        {"[node]\nstate = /\xf8\x90\x80\x80\n", NOT_UTF8("2", "0xf8", "10")},
        {"; pasted\u2028[global]\u2028connections = 1\n",
         "1: holds a line break of Unicode (U+2028 or U+2029): type a plain one\n"},
    };
    SUPPORT_WRONG(rows);
}

TEST(lines_that_are_too_long) {
    static const int lengths[] = {199, 200, 201, 400, 1022, 1023, 1024, 1025, 5000};
    for (size_t i = 0; i < sizeof lengths / sizeof *lengths; i++) {
        char text[6000] = "[node]\ndirectory = /";
        const size_t start = strlen("[node]\n");
        memset(text + strlen(text), 'd', (size_t)lengths[i] - strlen("directory = /"));
        text[start + (size_t)lengths[i]] = '\0';
        support_append(text, sizeof text, "\nslots = x\n");
        support_errors(text,
                       "2: longer than 198 characters: repeat the option for the rest of a list, "
                       "or put a comment on a line of its own\n"
                       "3: slots = x: write a number from 1 to 1048576\n");
    }
    char name[1021];
    char header[2000] = "";
    memset(name, 'h', sizeof name - 1);
    name[sizeof name - 1] = '\0';
    support_append(header, sizeof header, "[host \"%s\"]\n" MAX "x\n[global]\n" MAX "y\n", name);
    support_errors(header, "1: a section header of more than 1023 characters: names are never that "
                           "long\n"
                           "4: cluster_max_outbound_connections = y: write -1 (unlimited), 0 "
                           "(closed) or a number up to 1048574\n");
}

TEST(limits) {
    static const char *const bad[] = {"-2",   "1048575", "1.5",   "ten",
                                      "0x10", "+1",      "1 000", "--1",
                                      "-",    "5;",      "1e3",   "99999999999999999999"};
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        char text[128];
        char errors[200];
        (void)snprintf(text, sizeof text, "[global]\n" MAX "%s\n", bad[i]);
        (void)snprintf(errors, sizeof errors,
                       "2: cluster_max_outbound_connections = %s: write -1 (unlimited), 0 (closed) "
                       "or a number up to 1048574\n",
                       bad[i]);
        support_errors(text, errors);
    }
}

TEST(rates) {
#define THROTTLE "cluster_outbound_throttle_connections = "
#define WRITE                                                                                      \
    ": write N/S for N in any S seconds, such as 100/60, 500/1h or 3000/31d (N up to 1000000, S "  \
    "up "                                                                                          \
    "to 31 days), or -1 for none\n"
    static const char *const bad[] = {"x",     "1.5",       "1/0",  "1/2678401", "1000001", "-2",
                                      "-1/5",  "1/2/3",     "/5",   "5/",        "0/0",     "5/1M",
                                      "5/32d", "5/2months", "5/0h", "5/1mo",     "5/h1",    "5 60",
                                      "+5",    "1/-1",      "1/2.5"};
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        char text[100];
        char errors[300];
        (void)snprintf(text, sizeof text, "[host \"h\"]\n" THROTTLE "%s\n", bad[i]);
        (void)snprintf(errors, sizeof errors, "2: " THROTTLE "%s" WRITE, bad[i]);
        support_errors(text, errors);
    }
    const struct support_wrong rows[] = {
        {"[host \"h\"]\n" THROTTLE "10000000/86400\n",
         "2: " THROTTLE "10000000/86400: N is at most 1000000: 1000000/8640 is the same average\n"},
        {"[global]\n" MAX "1\n" THROTTLE "1\ncount_per = binding\n",
         "3: count_per would also apply to this rate, and not only to connections: write the rate "
         "in a [limit] section\n"},
        {CLUSTER "[domain \"d\"]\ncluster_outbound_throttle_messages = 5/60\n",
         "8: a limit outside the host scopes needs \"replicate = outbound_domains\" in "
         "[cluster]\n"},
    };
    SUPPORT_WRONG(rows);
    (void)support_conf("[global]\n" THROTTLE "1000000/86400\ncount_per = binding\n");
    assert_int_equal(support_conf("[global]\n" THROTTLE "0\n")->limit[0].limit, 0);
    assert_int_equal(support_conf("[global]\n" THROTTLE "0/h\n")->limit[0].seconds, 3600);
    assert_int_equal(support_conf("[global]\n" THROTTLE "5 / 60\n")->limit[0].seconds, 60);
    assert_int_equal(support_conf("[global]\n" THROTTLE "5/2h\n")->limit[0].seconds, 7200);
    assert_int_equal(support_conf("[global]\n" THROTTLE "5/31d\n")->limit[0].seconds, 2678400);
    assert_int_equal(support_conf("[global]\n" THROTTLE "5/H\n")->limit[0].seconds, 3600);
    assert_int_equal(support_conf("[global]\n" THROTTLE "5/MIN\n")->limit[0].seconds, 60);
    assert_int_equal(support_conf("[global]\n" THROTTLE "5/2 Weeks\n")->limit[0].seconds, 1209600);
    assert_int_equal(support_conf("[global]\n" THROTTLE "5/month\n")->limit[0].seconds, 2678400);
}

TEST(count_per) {
    const struct support_wrong rows[] = {
        {"[host \"h\"]\n" MAX "1\ncount_per = domain\n",
         "3: count_per = domain: write address or binding; or host; or one of each group\n"},
        {"[domain \"d\"]\n" MAX "1\ncount_per = host\n",
         "3: count_per = host: write address or binding; or domain; or one of each group\n"},
        {"[global]\n" MAX "1\ncount_per = domain-binding\n",
         "3: count_per = domain-binding: write address or binding; or domain or host; or one of "
         "each group\n"},
        {"[limit \"l\"]\n" MAX "1\ncount_per = domain host\n",
         "3: count_per = domain host: write address, binding, sender or sender_domain; or domain "
         "or host; or one of each group\n"},
        {"[host \"*\"]\n" MAX "1\n",
         "1: \"*\" is not a pattern: to count each host separately, write count_per = host in "
         "[global]; in a [limit], omit hosts for all\n"},
        {"[global]\ncount_per = domain\n",
         "2: count_per without cluster_max_outbound_connections in the same section: add it, or "
         "remove count_per\n"},
    };
    SUPPORT_WRONG(rows);
}

TEST(exceptions) {
#define LIMIT "[limit \"l\"]\n" MAX "1\n"
    const struct support_wrong rows[] = {
        {LIMIT "hosts = a.example b.example !a.example\n",
         "1: a.example is also an exception in this section: remove one\n"},
        {LIMIT "domains = *.b.example c.example\ndomains = !*.example\n",
         "1: *.b.example is also an exception in this section: remove one\n"
         "1: c.example is also an exception in this section: remove one\n"},
        {LIMIT "hosts = !\n", "3: the host has no name: write one\n"},
        {LIMIT "hosts = !mx*.example\n",
         "3: \"mx*.example\" is neither a name nor a pattern: a pattern is \"*.\" and a domain, "
         "as in *.example.net\n"},
        {CLUSTER LIMIT "domains = !a.example\nhosts = b.example\n",
         "8: a limit outside the host scopes needs \"replicate = outbound_domains\" in "
         "[cluster]\n"},
    };
    SUPPORT_WRONG(rows);
    (void)support_conf(LIMIT "hosts = *.example !a.example\n");
    (void)support_conf(CLUSTER LIMIT "hosts = b.example !a.b.example\n");
}

/* The names of their counters are longer. */
TEST(long_names_of_limits) {
#define TEN "1234567890"
#define SIXTY TEN TEN TEN TEN TEN TEN
    const struct support_wrong rows[] = {
        {"[limit \"" SIXTY "1\"]\noutbound_throttle_messages = 1\n",
         "1: the name of a [limit] with outbound_throttle_messages is longer than 60 characters: "
         "shorten it\n"},
    };
    SUPPORT_WRONG(rows);
    (void)support_conf("[limit \"" SIXTY "\"]\noutbound_throttle_messages = 1\n");
    (void)support_conf("[limit \"" SIXTY "1234\"]\n" MAX "1\n");
}

TEST(enforce) {
    const struct support_wrong rows[] = {
        {"[host \"h\"]\n" MAX "1\nenforce = maybe\n",
         "3: enforce = maybe: write yes, or no to only count what would be refused\n"},
        {"[defaults]\nenforce = 1\n",
         "2: enforce = 1: write yes, or no to only count what would be refused\n"},
        {"[host \"h\"]\nenforce = no\n",
         "2: enforce without cluster_max_outbound_connections in the same section: add it, or "
         "remove enforce; for all sections, write enforce in [defaults]\n"},
        {"[host \"h\"]\n" MAX "1\nenforce = no\nenforce = yes\n",
         "4: enforce is set twice in this section, first in line 3: remove one\n"},
        {"[defaults]\n" MAX "1\n",
         "2: unknown option \"cluster_max_outbound_connections\": this section has enforce, "
         "back_off, first, notify, too_many, too_fast, blocked, ignored\n"},
        {"[defaults]\nnotify = a@b.example, c@d.example\n",
         "2: notify = a@b.example, c@d.example: write one plain address in ASCII, such as "
         "postmaster@example.org. For several, name an alias\n"},
        {"[defaults]\nnotify = -oQ\n", "2: notify = -oQ: write one plain address in ASCII, such as "
                                       "postmaster@example.org. For several, name an alias\n"},
        {"[limit \"l\"]\ncount_per = sender\nmessage_rate = 1/h\npause_when = yes\n",
         "4: pause_when = yes: write rejected, flood or both, or remove the line\n"},
        {"[limit \"l\"]\nmessage_rate = 1/h\npause_when = rejected\n",
         "3: pause_when needs a limit for senders: move it to a [limit] with count_per = sender, "
         "or with senders\n"},
        {"[limit \"l\"]\nsenders = a b\nmessage_rate = 1/h\npause_when = Rejected, flood\n",
         "4: pause_when = flood needs a count for each sender: write count_per = sender\n"},
        {"[defaults]\nenforce = no\n[defaults]\n",
         "3: [defaults] is defined twice, first in line 1: merge them\n"},
        {"[defaults \"x\"]\n", "1: section [defaults \"x\"]: it has no name; " SECTIONS},
        {"[node]\nenforce = no\n",
         "2: unknown option \"enforce\": this section has name, segment, directory, state, follow, "
         "log, "
         "log_level, listen, http, record_senders, ignore_connections_to, source_address, "
         "counters, counters_max, "
         "owners, slots\n"},
    };
    SUPPORT_WRONG(rows);
}

TEST(groups) {
    const struct support_wrong rows[] = {
        {"[binding \"b2\"]\n" MAX "1\n[binding_group \"g\"]\nbindings = b1 b2\n",
         "2: binding \"b2\" is in binding_group \"g\" (line 3), and the option is not valid there: "
         "remove it here, or the binding from the group\n"},
        {"[binding_group \"g\"]\nbindings = b1 b2\n[binding \"b1\"]\n" MAX "-1\n",
         "4: binding \"b1\" is in binding_group \"g\" (line 1), and the option is not valid there: "
         "remove it here, or the binding from the group\n"},
        {"[binding_group \"g\"]\nbindings = a b\nbindings = c a\n[binding_group \"h\"]\n"
         "bindings = b\n",
         "4: binding \"b\" is already in binding_group \"g\" (line 1): remove it from one of "
         "them\n"},
        {"[binding_group \"g\"]\n[binding_group \"h\"]\n",
         "1: this binding_group has no bindings: write \"bindings = A B\"\n"
         "2: this binding_group has no bindings: write \"bindings = A B\"\n"},
    };
    SUPPORT_WRONG(rows);
}

TEST(all_errors_in_one_pass_in_the_order_of_the_lines) {
    support_errors(
        "stray = 1\n"
        "[node]\n"
        "name = nobody\n"
        "slots = few\n"
        "[cluster]\n"
        "member a = tcp://h\n"
        "member b = tls+tcp://b:1\n"
        "member c = tls+tcp://b:1\n"
        "[domain \"d\"]\n"
        "cluster_max_outbound_connections = many\n"
        "[domain \"D\"]\n"
        "[frobnicate]\n"
        "anything\n",
        "1: option \"stray\" is before the first section: put it under one\n"
        "3: this host, \"nobody\", is not in the member list: add \"member nobody = "
        "tls+tcp://HOST:PORT\" to [cluster], or set the right name in [node]\n"
        "4: slots = few: write a number from 1 to 1048576\n"
        "6: tcp://h is not an address: it has no port; write tcp://HOST:PORT or "
        "tls+tcp://HOST:PORT\n"
        "7: tls+tcp needs files that are missing in [cluster]: certificate key ca\n"
        "8: member \"c\" has the same address as \"b\" (line 7): b:1; each member needs its "
        "own\n"
        "10: cluster_max_outbound_connections = many: write -1 (unlimited), 0 (closed) "
        "or a number up to 1048574\n"
        "10: a limit outside the host scopes needs \"replicate = outbound_domains\" in "
        "[cluster]\n"
        "11: [domain \"d\"] is defined twice, first in line 9: merge them\n"
        "12: unknown section [frobnicate]: " SECTIONS "13" NO_OPTION);
}

TEST(files_that_cannot_be_read) {
    static const struct {
        const char *path, *error;
    } rows[] = {
        {"/nonexistent/slotshare.ini", "/nonexistent/slotshare.ini: cannot be opened: No such file "
                                       "or directory; name a file that "
                                       "is there and that this user may read"},
        {"/", "/: cannot be read: Is a directory; name a file that is there and that this user may "
              "read"},
        {"/dev/zero", "/dev/zero: larger than 16 MiB: this is not a configuration file, name "
                      "another one"},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        struct conf *conf = NULL;
        struct conf_errors errors;
        assert_int_equal(conf_load(rows[i].path, &conf, &errors), -1);
        assert_null(conf);
        assert_int_equal(errors.count, 1);
        assert_string_equal(errors.line[0], rows[i].error);
        conf_errors_free(&errors);
        assert_int_equal(errors.count, 0);
    }
}

TEST(an_error_names_the_file_as_it_was_given) {
    char path[] = "/tmp/slotshare-conf-XXXXXX";
    char expected[100];
    struct conf *conf = NULL;
    struct conf_errors errors;
    const int fd = mkstemp(path);
    assert_true(fd >= 0);
    assert_int_equal(write(fd, "\n[x]\n", 5), 5);
    assert_int_equal(close(fd), 0);
    assert_int_equal(conf_load(path, &conf, &errors), -1);
    assert_int_equal(unlink(path), 0);
    assert_int_equal(errors.count, 1);
    const int length = snprintf(expected, sizeof expected, "%s:2: unknown section [x]: ", path);
    assert_int_equal(strncmp(errors.line[0], expected, (size_t)length), 0);
    conf_errors_free(&errors);
}

TEST(a_thousand_errors_are_enough) {
    const size_t lines = 1500;
    char *text = malloc(2 * lines);
    assert_non_null(text);
    for (size_t i = 0; i < 2 * lines; i += 2) {
        text[i] = 'x';
        text[i + 1] = '\n';
    }
    struct conf *conf = NULL;
    struct conf_errors errors;
    assert_int_equal(support_load(text, 2 * lines, &conf, &errors), -1);
    free(text);
    assert_int_equal(errors.count, 1001);
    assert_non_null(strstr(errors.line[999], ":1000: no "));
    assert_non_null(strstr(errors.line[1000], ": more than 1000 errors: the rest is not shown"));
    conf_errors_free(&errors);
}
