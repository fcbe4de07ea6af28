/* SPDX-License-Identifier: MIT */
/*
 * slotshare override: resolve the names on the command line to the target of the change.
 *
 * override_resolve_names() runs first. It turns NAME, --address and --sender into names in
 * settings.section, which nothing changes afterwards. override_resolve_target() then validates
 * those names, and sets the section of the override:
 *
 *   names                                                kind              section of the override
 *   --limit with a binding, domain or host               TARGET_COUNTER    the whole [limit]
 *   'clear' of --address, or of names of no section      TARGET_THROTTLE   none
 *   any other                                            TARGET_SECTION    the one that they name
 */
#include "tools/slotshare/override/override_names.h"

#include <string.h>
#include <sysexits.h>

#include "conf/base/name.h"
#include "tools/slotshare/names/typed_address.h"
#include "tools/slotshare/override/override_target.h"

static bool connection_names_are_valid(const struct slotshare_section *names) {
    char name[SLOTSHARE_DOMAIN_MAX + 1];
    return names->limit == NULL &&
           name_normalize_binding(names->binding, name, SLOTSHARE_BINDING_MAX) >= 0 &&
           name_normalize_domain(names->domain, name, SLOTSHARE_DOMAIN_MAX) >= 0 &&
           name_normalize_domain(names->host, name, SLOTSHARE_DOMAIN_MAX) >= 0;
}

/* Check that --scope, or its absence, fits the section that the other options name. */
static int check_scope_option(const struct command *self, const struct settings *settings,
                              const struct conf_override *override) {
    if (settings->scope == NULL && override->scope == SLOTSHARE_SCOPE_GLOBAL) {
        return command_print_usage_error(
            self, "name a section: NAME, --host, --domain, --binding, --limit, or --scope global");
    }
    if (settings->scope != NULL &&
        strcmp(settings->scope, slotshare_scope_name(override->scope)) != 0) {
        return command_print_usage_error(self, "--scope does not match the given names");
    }
    return EX_OK;
}

/* Return whether names that no section can have may still select a counter. A receiver chooses its
 * own names, so a counter can have any that are valid for a connection. */
static bool may_name_counter(const struct settings *settings,
                             const struct slotshare_section *names) {
    return !settings->all && connection_names_are_valid(names);
}

/* Return whether a counter can have these names. The check is that of a section, so it overwrites
 * the section of `scratch`. */
static bool validate_counter_names(const struct settings *settings,
                                   const struct slotshare_section *connection,
                                   struct conf_override *scratch, const char **problem) {
    const int result = conf_override_set_section(scratch, connection, problem);
    return result == SLOTSHARE_OK ||
           (result == SLOTSHARE_ENAME && may_name_counter(settings, connection));
}

/* Resolve a TARGET_COUNTER, whose override has the section `whole_limit`. `connection` has the
 * other names of the counter, which are only validated. Return the exit status. */
static int resolve_counter(const struct command *self, const struct settings *settings,
                           const struct slotshare_section *connection,
                           const struct slotshare_section *whole_limit,
                           struct conf_override *override, const char **problem) {
    if (!validate_counter_names(settings, connection, override, problem)) {
        return command_print_usage_error(self, *problem);
    }

    if (conf_override_set_section(override, whole_limit, problem) != SLOTSHARE_OK) {
        return command_print_usage_error(self, *problem);
    }
    if (settings->all) {
        return EX_OK;
    }
    return check_scope_option(self, settings, override);
}

/* Resolve a TARGET_SECTION, or for 'clear' a TARGET_THROTTLE if no section can have the names or
 * --address is given. Return the exit status. */
static int resolve_section_or_throttle(const struct command *self, const struct settings *settings,
                                       const struct slotshare_section *names,
                                       struct conf_override *override, const char **problem) {
    const int result = conf_override_set_section(override, names, problem);
    if (result == SLOTSHARE_ENAME && is_to_be_cleared(override) &&
        may_name_counter(settings, names)) {
        set_target_to_throttle(override);
        return EX_OK;
    }
    if (result != SLOTSHARE_OK) {
        return command_print_usage_error(self, *problem);
    }

    if (settings->all) {
        return EX_OK;
    }
    if (settings->address != NULL) { /* without --limit, so it is the counter of a scope */
        set_target_to_throttle(override);
        return EX_OK;
    }
    return check_scope_option(self, settings, override);
}

int override_resolve_target(const struct command *self, const struct settings *settings,
                            struct conf_override *override) {
    const struct slotshare_section whole_limit = {.limit = settings->section.limit,
                                                  .rate = settings->section.rate};
    struct slotshare_section names = settings->section;
    const bool is_counter = names_select_one_counter(settings);
    const char *problem = NULL;

    if (is_counter) {
        names.limit = NULL; /* it is in whole_limit */
    }
    if (binding_is_identity(settings)) {
        names.binding = NULL; /* override_resolve_names() has validated it */
    }

    if (is_counter) {
        return resolve_counter(self, settings, &names, &whole_limit, override, &problem);
    }
    return resolve_section_or_throttle(self, settings, &names, override, &problem);
}

static const char *nonempty_or_null(const char *name) {
    return name[0] != '\0' ? name : NULL;
}

static bool options_name_section(const struct settings *settings) {
    const struct slotshare_section *section = &settings->section;
    if (section->limit != NULL || section->binding != NULL || section->domain != NULL ||
        section->host != NULL) {
        return true;
    }
    return settings->sender != NULL || settings->scope != NULL || settings->all;
}

/* Fill in the options that name the section which NAME stands for. */
static int resolve_name_to_section(const struct command *self, struct settings *settings,
                                   bool clear) {
    struct slotshare_section *section = &settings->section;
    if (options_name_section(settings)) {
        return command_print_usage_error(self, "name the section either by NAME, or by options");
    }

    const enum conf_option option =
        section->rate != NULL ? name_find_rate_option(section->rate, /* per_node = */ false)
                              : CONF_OPEN;
    const struct name_query query = {.name = settings->name,
                                     .server = settings->server,
                                     .option = option,
                                     .must_slow = settings->connections && !clear,
                                     .clears = clear};
    const int status = override_find_section(&settings->client, &query, &settings->named_section,
                                             &settings->is_also_host);
    if (status != EX_OK) {
        return status;
    }

    const struct slotshare_connection names = conf_limit_names(&settings->named_section);
    if (settings->named_section.scope == SLOTSHARE_SCOPE_LIMIT) {
        section->limit = settings->named_section.binding;
    } else {
        section->binding = nonempty_or_null(names.binding);
        section->domain = nonempty_or_null(names.domain);
        section->host = nonempty_or_null(names.host);
    }
    return EX_OK;
}

/* Complete settings->section with the counter that --address stands for. */
static int resolve_address_to_counter(const struct command *self, struct settings *settings,
                                      bool set) {
    if (set && settings->section.limit == NULL) {
        return command_print_usage_error(self,
                                         "--address needs the --limit that counts by address");
    }
    if (settings->section.binding != NULL || settings->sender != NULL || settings->name != NULL) {
        return command_print_usage_error(self, "--address goes with --limit, --domain and --host");
    }

    char buffer[SOURCE_ADDRESS_SIZE];
    const char *address =
        typed_address_as_counted(&settings->client, /* file = */ NULL, settings->address, buffer);
    settings->section.binding = settings->address_identity;
    return address_join_options(self, NULL, address, settings->address_identity);
}

/* Complete settings->section with the counter or section that 'set --sender' stands for. */
static int resolve_sender_to_counter(const struct command *self, struct settings *settings,
                                     const char *limit_text) {
    const enum sender_action action = strcmp(limit_text, "0") == 0 ? SENDER_STOP : SENDER_SLOW;
    return sender_find_counter(self, &settings->client, settings->sender, settings->spelling,
                               action, settings->senders.is_unseen, &settings->section,
                               &settings->sender_names);
}

int override_resolve_names(const struct command *self, struct settings *settings, bool set,
                           bool clear, char **operands, int operand_count) {
    if (settings->name != NULL) {
        const int status = resolve_name_to_section(self, settings, clear);
        if (status != EX_OK) {
            return status;
        }
    }
    if (settings->address != NULL) {
        const int status = resolve_address_to_counter(self, settings, set);
        if (status != EX_OK) {
            return status;
        }
    }
    if (settings->sender != NULL && set) {
        return resolve_sender_to_counter(self, settings, operands[operand_count - 1]);
    }
    return EX_OK;
}

struct slotshare_section override_names_to_clear(const struct conf_override *override,
                                                 struct name_parts *parts) {
    struct slotshare_section names = {.limit = NULL};

    if (name_split_counter(override->counter, parts)) {
        names = (struct slotshare_section){.limit = parts->limit,
                                           .binding = parts->connection.binding,
                                           .domain = parts->connection.domain,
                                           .host = parts->connection.host};
    } else if (override->scope == SLOTSHARE_SCOPE_LIMIT) {
        names.limit = override->binding;
    } else {
        const bool is_of_host = override->scope == SLOTSHARE_SCOPE_HOST ||
                                override->scope == SLOTSHARE_SCOPE_BINDING_HOST;
        names.binding = override->binding;
        *(is_of_host ? &names.host : &names.domain) = override->name;
    }

    if (conf_is_rate_limit(override->option)) {
        names.rate = name_option[override->option].unit;
    }
    return names;
}
