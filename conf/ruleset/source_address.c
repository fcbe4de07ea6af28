/* SPDX-License-Identifier: MIT */
/*
 * Choose the source address under which a connection is counted, for count_per = address. First
 * find the connection's local address (source_address.h), then translate it by the option
 * source_address. All lines of that option are stored in one text. For example,
 *
 *     source_address = 203.0.113.7 for 10.0.0.5 bulk
 *     source_address = 203.0.113.8
 *
 * become "\n203.0.113.7 10.0.0.5 bulk\n203.0.113.8". The second line applies to all other mail.
 */
#include "conf/ruleset/source_address.h"

#include <string.h>

#include "conf/base/name.h"
#include "conf/cluster/member_url.h"
#include "conf/ruleset/format.h"

/* A piece of the lines of source_address. No NUL ends it. */
struct word {
    const char *text;
    size_t length;
};

static bool word_is(struct word word, const char *name) {
    return word.length > 0 && strlen(name) == word.length &&
           memcmp(word.text, name, word.length) == 0;
}

/* Return the address of the first line that lists the binding or a local address, else that of
 * the last line without a list. Each line is a newline, an address, and each name after a space.
 * @return length 0: no line applies */
static struct word find_configured_source_address(const char *lines, size_t size,
                                                  const char *binding,
                                                  const struct default_addresses *local) {
    struct word address = {lines, 0};
    struct word for_all = address;

    size_t offset = 0;
    while (offset < size) {
        const char separator = lines[offset++];
        struct word word = {lines + offset, 0};
        while (offset < size && (unsigned char)lines[offset] > ' ') {
            word.length++;
            offset++;
        }

        if (separator == '\n') {
            address = word;
            const bool lists_no_names = offset == size || lines[offset] == '\n';
            if (lists_no_names) {
                for_all = word;
            }
        } else if (name_pattern_matches_binding(word.text, word.length, binding) ||
                   word_is(word, local->ipv4) || word_is(word, local->ipv6)) {
            return address;
        }
    }
    return for_all;
}

static bool is_default_address(const char *address, const struct default_addresses *defaults) {
    return strcmp(address, defaults->ipv4) == 0 || strcmp(address, defaults->ipv6) == 0;
}

void source_address_choose(const char *lines, size_t size, const struct default_addresses *defaults,
                           const char *binding, const char *stated, char out[SOURCE_ADDRESS_SIZE]) {
    /* An address without a binding is from the name of a counter, and so already translated. */
    if (*binding == '\0' && *stated != '\0') {
        memcpy(out, stated, strlen(stated) + 1);
        return;
    }

    /* Find the local address. A single one goes into `ipv4`, whatever its family. A program that
     * uses one default address probably uses the other one, too. */
    struct default_addresses local = {"", ""};
    const char *candidate = *stated != '\0' ? stated : binding;
    if (name_normalize_address(candidate, local.ipv4) <= 0 ||
        is_default_address(local.ipv4, defaults)) {
        local = *defaults;
    }

    const struct word translated = find_configured_source_address(lines, size, binding, &local);
    const char *counted_as = *local.ipv4 != '\0' ? local.ipv4 : local.ipv6;
    if (translated.length > 0 && translated.length < SOURCE_ADDRESS_SIZE) {
        memcpy(out, translated.text, translated.length);
        out[translated.length] = '\0';
        return;
    }

    if (address_kind_of_host(counted_as) != ADDRESS_PUBLIC) {
        counted_as = SOURCE_ADDRESS_PRIVATE;
    }
    memcpy(out, counted_as, strlen(counted_as) + 1);
}

void source_address_keep_defaults(void *base, size_t size, const struct ruleset *earlier) {
    struct compiled now;
    struct compiled before;
    if (!compiled_rule_set_open(&(struct ruleset){base, size}, &now) ||
        !compiled_rule_set_open(earlier, &before)) {
        return;
    }

    /* This is now.sources, but writable. */
    const ptrdiff_t offset = (const char *)now.sources - (char *)base;
    struct compiled_sources *sources = (void *)((char *)base + offset);
    if (*sources->defaults.ipv4 == '\0') {
        memcpy(sources->defaults.ipv4, before.sources->defaults.ipv4, SOURCE_ADDRESS_SIZE - 1);
    }
    if (*sources->defaults.ipv6 == '\0') {
        memcpy(sources->defaults.ipv6, before.sources->defaults.ipv6, SOURCE_ADDRESS_SIZE - 1);
    }

    struct compiled_header *header = base;
    header->checksum = compiled_checksum(base, size);
}
