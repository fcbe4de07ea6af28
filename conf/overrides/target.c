/* SPDX-License-Identifier: MIT */
/*
 * Set and describe what an override applies to: a section of the configuration, or one counter.
 *
 * A section is identified as in struct conf_limit: by `scope`, by `binding`, which is also the name
 * of a [limit], and by `name`, which is a domain or a host. An override of one counter has the
 * counter's name in `counter`, which is "" otherwise. Its other fields then name the section with
 * the same names, or its scope is SLOTSHARE_SCOPE_NONE if there can be no such section.
 */
#include <string.h>

#include "conf/base/name.h"
#include "conf/base/parser.h"

static bool is_valid_name_or_pattern(const char *name) {
    return name_is_valid_host(name_is_pattern(name) ? name + strlen("*.") : name);
}

int conf_override_set_section(struct conf_override *override,
                              const struct slotshare_section *section, const char **problem) {
    char host[SLOTSHARE_DOMAIN_MAX + 1];
    char limit_name[SLOTSHARE_BINDING_MAX + 1];

    /* Each length is 0 if the section lacks that name, and negative if the name is invalid. */
    const int binding_length =
        name_normalize_binding(section->binding, override->binding, SLOTSHARE_BINDING_MAX);
    const int domain_length =
        name_normalize_domain(section->domain, override->name, SLOTSHARE_DOMAIN_MAX);
    const int host_length = name_normalize_domain(section->host, host, SLOTSHARE_DOMAIN_MAX);
    const int limit_name_length =
        name_normalize_binding(section->limit, limit_name, SLOTSHARE_BINDING_MAX);

    const bool is_malformed =
        binding_length < 0 || domain_length < 0 || host_length < 0 || limit_name_length < 0;
    const bool has_receiver = domain_length + host_length > 0;
    const char *receiver = host_length > 0 ? host : override->name;
    if (is_malformed || (has_receiver && !is_valid_name_or_pattern(receiver))) {
        *problem = "a name is too long, or not valid in a section";
        return SLOTSHARE_ENAME;
    }

    const bool has_two_receivers = domain_length > 0 && host_length > 0;
    const bool has_other_names = binding_length + domain_length + host_length > 0;
    if (has_two_receivers || (limit_name_length > 0 && has_other_names)) {
        *problem = limit_name_length > 0 ? "a [limit] has no binding, domain or host"
                                         : "a limit applies to a host or a domain, not to both";
        return SLOTSHARE_EINVAL;
    }

    const enum conf_option option =
        section->rate != NULL ? name_find_rate_option(section->rate, /* per_node = */ false)
                              : override->option;
    if (option == CONF_OPTIONS) {
        *problem = "a rate is one of connections, messages or recipients";
        return SLOTSHARE_EINVAL;
    }

    override->option = option;
    override->scope =
        section_scope_with_names(binding_length > 0, domain_length > 0, host_length > 0);
    if (host_length > 0) {
        memcpy(override->name, host, sizeof host);
    }
    if (limit_name_length > 0) {
        override->scope = SLOTSHARE_SCOPE_LIMIT;
        memcpy(override->binding, limit_name, sizeof limit_name);
    }
    return SLOTSHARE_OK;
}

bool conf_override_set_counter(struct conf_override *override, const char *counter) {
    struct name_parts parts;
    const char *problem = NULL;
    if (strlen(counter) > SLOTSHARE_COUNTER_MAX || !name_split_counter(counter, &parts)) {
        return false;
    }

    const struct slotshare_connection *names = &parts.connection;
    const struct slotshare_section section =
        parts.limit != NULL ? (struct slotshare_section){.limit = parts.limit}
                            : (struct slotshare_section){.binding = names->binding,
                                                         .domain = names->domain,
                                                         .host = names->host};

    /* A receiver can complain about a connection with a name that no section can have. */
    if (conf_override_set_section(override, &section, &problem) != SLOTSHARE_OK) {
        override->scope = SLOTSHARE_SCOPE_NONE;
        override->name[0] = '\0';
        override->binding[0] = '\0';
    }

    override->option = parts.option;
    memmove(override->counter, counter, strlen(counter) + 1);
    return true;
}

bool conf_override_is_of_section(const struct conf_override *override) {
    char section_counter[SLOTSHARE_COUNTER_MAX + 1];
    if (override->counter[0] == '\0') {
        return true;
    }

    name_of_section_counter(override->scope, override->binding, override->name, override->option,
                            section_counter);
    return !conf_is_per_node(override->option) && strcmp(section_counter, override->counter) == 0;
}

const char *conf_override_format_target(const struct conf_override *override, char *out) {
    const struct conf_limit limit = conf_override_to_limit(override);
    if (conf_override_is_of_section(override)) {
        return conf_format_section_and_option(&limit, out);
    }
    return memcpy(out, override->counter, sizeof override->counter);
}
