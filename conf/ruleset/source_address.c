/* SPDX-License-Identifier: MIT */
#include "conf/ruleset/source_address.h"

#include <string.h>

#include "conf/base/name.h"
#include "conf/cluster/member_url.h"
#include "conf/ruleset/format.h"

struct word {
    const char *text;
    size_t length;
};

static bool word_is(struct word word, const char *name) {
    return word.length > 0 && strlen(name) == word.length &&
           memcmp(word.text, name, word.length) == 0;
}

/* Translate by the first line that lists one of the names, else by one that lists none.
 * @return length 0: no line applies */
static struct word find_configured_source_address(const char *lines, size_t size,
                                                  const char *binding,
                                                  const struct default_addresses *local) {
    struct word address = {lines, 0};
    struct word for_all = address;
    for (size_t at = 0; at < size;) {
        const bool begins_line = lines[at++] == '\n';
        struct word word = {lines + at, 0};
        for (; at < size && (unsigned char)lines[at] > ' '; at++) {
            word.length++;
        }
        if (begins_line) {
            address = word;
            for_all = at == size || lines[at] == '\n' ? word : for_all;
        } else if (name_pattern_matches_binding(word.text, word.length, binding) ||
                   word_is(word, local->ipv4) || word_is(word, local->ipv6)) {
            return address;
        }
    }
    return for_all;
}

void source_address_choose(const char *lines, size_t size, const struct default_addresses *defaults,
                           const char *binding, const char *stated, char out[SOURCE_ADDRESS_SIZE]) {
    if (*binding == '\0' && *stated != '\0') { /* from the name of a counter */
        memcpy(out, stated, strlen(stated) + 1);
        return;
    }
    /* A program that uses one default address probably uses the other one, too. */
    struct default_addresses local = {"", ""};
    if (name_normalize_address(*stated != '\0' ? stated : binding, local.ipv4) <= 0 ||
        strcmp(local.ipv4, defaults->ipv4) == 0 || strcmp(local.ipv4, defaults->ipv6) == 0) {
        local = *defaults;
    }
    const struct word translated = find_configured_source_address(lines, size, binding, &local);
    const char *name = *local.ipv4 != '\0' ? local.ipv4 : local.ipv6;
    if (translated.length > 0 && translated.length < SOURCE_ADDRESS_SIZE) {
        memcpy(out, translated.text, translated.length);
        out[translated.length] = '\0';
    } else {
        name = address_kind_of_host(name) == ADDRESS_PUBLIC ? name : SOURCE_ADDRESS_PRIVATE;
        memcpy(out, name, strlen(name) + 1);
    }
}

void source_address_keep_defaults(void *base, size_t size, const struct ruleset *earlier) {
    struct compiled now, before;
    if (!compiled_rule_set_open(&(struct ruleset){base, size}, &now) || now.sources == NULL ||
        !compiled_rule_set_open(earlier, &before) || before.sources == NULL) {
        return;
    }
    struct compiled_sources *sources =
        (void *)((char *)base + ((const char *)now.sources - (char *)base));
    if (*sources->defaults.ipv4 == '\0') {
        memcpy(sources->defaults.ipv4, before.sources->defaults.ipv4, SOURCE_ADDRESS_SIZE - 1);
    }
    if (*sources->defaults.ipv6 == '\0') {
        memcpy(sources->defaults.ipv6, before.sources->defaults.ipv6, SOURCE_ADDRESS_SIZE - 1);
    }
    ((struct compiled_header *)base)->checksum = compiled_checksum(base, size);
}
