/* SPDX-License-Identifier: MIT */
/* The preloaded library and the gate find the names for an address in DNS answers. */
#include <arpa/inet.h>
#include <arpa/nameser.h>
#include <resolv.h>
#include <string.h>

#include "tests/kit/c/run.h"
#include "tools/adapters/lib/dns_cache.h"

static struct dns_cache facts;
static unsigned char message[NS_PACKETSZ];
static unsigned char *end;

static void put(uint32_t value, int bytes) {
    while (bytes-- > 0) {
        *end++ = (unsigned char)(value >> 8 * bytes);
    }
}

static void put_name(const char *name) {
    const int length = dn_comp(name, end, (int)(message + sizeof message - end), NULL, NULL);
    assert_true(length > 0);
    end += length;
}

/* Begin an answer with one record. @return where to write the length of its data */
static unsigned char *begin(const char *asked, ns_type type) {
    end = message;
    put(0x00018180, 4); /* its number, and the flags of an answer */
    put(0x00010001, 4); /* one question, one record */
    put(0, 4);
    put_name(asked);
    put((uint32_t)type << 16 | ns_c_in, 4);
    put_name(asked);
    put((uint32_t)type << 16 | ns_c_in, 4);
    put(60, 4);
    end += 2;
    return end - 2;
}

static void learn(unsigned char *length) {
    const size_t size = (size_t)(end - length) - 2;
    length[0] = (unsigned char)(size >> 8);
    length[1] = (unsigned char)size;
    dns_cache_store_answer(&facts, message, (int)(end - message));
}

static void learn_mx(const char *domain, uint16_t preference, const char *host) {
    unsigned char *length = begin(domain, ns_t_mx);
    put(preference, 2);
    put_name(host);
    learn(length);
}

static void learn_address(const char *host, uint32_t address) {
    unsigned char *length = begin(host, ns_t_a);
    put(address, 4);
    learn(length);
}

static void expect(uint32_t address, const char *host, const char *domain) {
    const struct sockaddr_in v4 = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(address)};
    struct names names;
    assert_int_equal(dns_cache_find(&facts, (const struct sockaddr *)&v4, &names, 1), 1);
    assert_string_equal(names.host, host);
    assert_string_equal(names.domain, domain);
}

TEST(hosts_with_one_address) {
    learn_mx("a.example", 20, "mx2.a.example");
    learn_mx("a.example", 10, "mx1.a.example");
    learn_mx("a.example", 30, "mx3.a.example");
    learn_address("mx1.a.example", 0xc0000201);
    learn_address("mx2.a.example", 0xc0000201);
    learn_address("mx3.a.example", 0xc0000203);
    expect(0xc0000201, "mx1.a.example", "a.example");
    expect(0xc0000203, "mx3.a.example", "a.example");
}

static void learn_srv(const char *name, uint16_t port, const char *host) {
    unsigned char *length = begin(name, ns_t_srv);
    put(10 << 16 | 1, 4); /* priority and weight */
    put(port, 2);
    put_name(host);
    learn(length);
}

TEST(srv_records_name_hosts_and_ports) {
    learn_srv("_submission._tcp.c.example", 2525, "relay.c.example");
    learn_srv("_ldap._tcp.c.example", 389, "tables.c.example");
    learn_address("relay.c.example", 0xc0000207);
    expect(0xc0000207, "relay.c.example", "c.example");
}

TEST(the_newest_domain_with_an_address) {
    learn_mx("b.example", 50, "mx.b.example");
    learn_address("mx.b.example", 0xc0000201);
    expect(0xc0000201, "mx.b.example", "b.example");
}

TEST(all_domains_with_an_address) {
    const struct sockaddr_in v4 = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(0xc0000209)};
    struct names names[4];
    for (int i = 0; i < 3; i++) {
        learn_mx("d.example", 10, "mx.both.example");
        learn_address("mx.both.example", 0xc0000209);
        learn_mx("e.example", 10, "mx.both.example");
        learn_address("mx.both.example", 0xc0000209);
    }
    assert_int_equal(dns_cache_find(&facts, (const struct sockaddr *)&v4, names, 4), 2);
    assert_string_equal(names[0].domain, "e.example");
    assert_string_equal(names[1].domain, "d.example");
}

TEST(domains_whose_lookups_overlap) {
    const struct sockaddr_in v4 = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(0xc000020c)};
    struct names names[4];
    learn_mx("f.example", 10, "mx.three.example");
    learn_mx("g.example", 10, "mx.three.example");
    learn_mx("h.example", 10, "mx.three.example");
    learn_address("mx.three.example", 0xc000020c);
    assert_int_equal(dns_cache_find(&facts, (const struct sockaddr *)&v4, names, 4), 1);
    assert_int_equal(dns_cache_add_other_domains(&facts, names, 1, 2), 2);
    assert_int_equal(dns_cache_add_other_domains(&facts, names, 2, 4), 3);
    assert_string_equal(names[0].domain, "h.example");
    assert_string_equal(names[1].domain, "g.example");
    assert_string_equal(names[2].domain, "f.example");
}

TEST(a_repeated_answer_replaces_no_other) {
    learn_address("rare.example", 0xc000020a);
    for (int i = 0; i < 2 * DNS_CACHE_ROWS; i++) {
        learn_address("often.example", 0xc000020b);
    }
    expect(0xc000020a, "rare.example", "rare.example");
}
