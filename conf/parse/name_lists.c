/* SPDX-License-Identifier: MIT */
/*
 * Parse the options that list names. An invalid name is reported and skipped.
 *
 *     bindings = bulk new-*                         in a [limit] or [binding_group]
 *     domains = *.example.net !old.example.net      in a [limit], like `hosts` and `senders`
 *     first = password-* sender:alice               the mail that has priority
 *
 * Each name of the first two forms becomes a *selector* in conf.selector. Its `part` is one bit of
 * enum conf_part, which says what kind of name it is, and whether '!' has made it an exception.
 * The names of `first` go into the text conf.first, which has a line for each section.
 */
#include "conf/parse/name_lists.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "conf/base/name.h"
#include "conf/base/option_table.h"
#include "conf/base/spelling.h"
#include "conf/check/senders.h"

/* Returned in place of an enum conf_part: the name is invalid, which was reported. */
enum { INVALID_PART = 0 };

/* Read a binding, or a pattern for the beginning of bindings. @return its part, or INVALID_PART */
static uint8_t parse_binding_pattern(struct parse *parse, const char *name, char *out) {
    if (!parse_binding(parse, "binding", name, out)) {
        return INVALID_PART;
    }
    if (parse->section.kind != SECTION_LIMIT || out[strlen(out) - 1] != '*') {
        return CONF_PART_BINDING;
    }

    /* In a configuration that an earlier version has stored, a '*' is an ordinary character. */
    const bool has_patterns = defaults_of_version(parse->conf->defaults)->prefixes;
    return has_patterns ? CONF_PART_PREFIX : CONF_PART_BINDING;
}

/* Normalize a sender or a pattern of senders, and warn of a likely mistake.
 * @return false: invalid, which was reported */
static bool parse_listed_sender(struct parse *parse, const char *name, char *out) {
    const char *mistake = sender_find_mistake(name);
    if (name_normalize_listed_sender(name, out) <= 0) {
        option_report_bad_value(parse, "write senders by name, or as *@example.net or "
                                       "*.example.net");
        return false;
    }

    if (mistake != NULL) {
        errors_add(&parse->warnings, parse->line, "the sender \"%s\" %s", out, mistake);
    }
    return true;
}

/* Read a word of `first`: a binding, or a sender after SENDER_PREFIX, which `out` keeps. */
static bool parse_priority_name(struct parse *parse, const char *word, char *out) {
    const size_t prefix_length = strlen(SENDER_PREFIX);
    if (strncmp(word, SENDER_PREFIX, prefix_length) == 0) {
        return parse_listed_sender(parse, word + prefix_length, stpcpy(out, SENDER_PREFIX));
    }

    if (has_star_before_end(word)) {
        option_report_bad_value(parse, "a pattern has its '*' at the end, such as password-*");
        return false;
    }
    if (!parse_binding(parse, "binding", word, out)) {
        return false;
    }

    warn_of_misplaced_wildcard(parse, parse->line, out);
    warn_of_unfit_binding(parse, parse->line, out);
    return true;
}

/* A section stores the *position* of its line in conf.first, or NO_LINE while it has none. */
enum { NO_LINE = 0 };

/* A position is the offset after the line's newline, plus 1 so that it is never NO_LINE. */
static uint32_t encode_line_position(size_t newline_offset) {
    return (uint32_t)newline_offset + 2;
}

/* Append a name to this section's line in conf.first, which is the last line there. A line is a
 * newline, and then each name after a space. */
static void append_priority_name(struct parse *parse, const char *name) {
    uint32_t *position = option_value_address(parse);
    const size_t length = parse->first_length;
    const size_t extra = sizeof "\n " + strlen(name);
    char *longer = realloc(parse->conf->first, length + extra);
    if (longer == NULL) {
        parse->errors.no_memory = true;
        return;
    }

    parse->conf->first = longer;
    (void)snprintf(longer + length, extra, *position == NO_LINE ? "\n %s" : " %s", name);
    parse->first_length += strlen(longer + length);
    if (*position == NO_LINE) {
        *position = encode_line_position(length);
    }
}

void add_priority_bindings(struct parse *parse) {
    const size_t prefix_length = strlen(SENDER_PREFIX);
    char word[SLOTSHARE_BINDING_MAX + 2]; /* also a byte to see that it is too long */
    char name[SLOTSHARE_BINDING_MAX + 1];
    const char *cursor = parse->value;

    while (option_next_list_item(&cursor, word, sizeof word)) {
        if (!parse_priority_name(parse, word, name)) {
            continue;
        }
        append_priority_name(parse, name);

        /* Mail servers pass the number of a user, so list that, too. It replaces only what follows
         * the prefix in `name`. */
        const bool is_user = strncmp(word, SENDER_PREFIX, prefix_length) == 0 &&
                             sender_names_user(word + prefix_length);
        if (is_user && sender_resolve_user(word + prefix_length, name + prefix_length) != NULL) {
            append_priority_name(parse, name);
        }
    }
}

/* An exception is a name after '!'. */
static const char *skip_exception_mark(const char *name) {
    return name[0] == '!' ? name + 1 : name;
}

/* Read a domain or host, or an exception. @return its part, or INVALID_PART */
static uint8_t parse_domain_or_host(struct parse *parse, const char *name, char *out) {
    const bool is_host = parse->option->which == CONF_PART_HOST;
    const bool is_exception = name[0] == '!';
    if (!parse_domain(parse, is_host ? "host" : "domain", skip_exception_mark(name), out)) {
        return INVALID_PART;
    }

    if (is_host) {
        return is_exception ? CONF_PART_NOT_HOST : CONF_PART_HOST;
    }
    return is_exception ? CONF_PART_NOT_DOMAIN : CONF_PART_DOMAIN;
}

/* Read a sender, a pattern for its domain, or an exception. @return its part, or INVALID_PART */
static uint8_t parse_sender(struct parse *parse, const char *name, char *out) {
    const bool is_exception = name[0] == '!';
    if (!parse_listed_sender(parse, skip_exception_mark(name), out)) {
        return INVALID_PART;
    }
    return is_exception ? CONF_PART_NOT_SENDER : CONF_PART_SENDER;
}

/* The last selector is uid:NAME, but mail servers pass the number. So list that, too. This can move
 * conf.selector. */
static void add_number_of_user(struct parse *parse, const char *sender) {
    struct conf *conf = parse->conf;
    struct conf_selector number = {.part = conf->selector[conf->selectors - 1].part,
                                   .is_alias = defaults_of_version(conf->defaults)->user_names};
    conf->names_users = true;
    if (sender_resolve_user(sender, number.name) == NULL) {
        return;
    }

    /* The members of a cluster compare a digest of their configurations. It includes only one of
     * the two spellings, and the other is the alias. The version of the defaults decides which. */
    conf->selector[conf->selectors - 1].is_alias = !number.is_alias;
    struct conf_selector *added = parse_grow_array(parse, &conf->selector, &conf->selectors,
                                                   &parse->selector_capacity, sizeof *added);
    if (added != NULL) {
        *added = number;
    }
}

/* The last selector has an international domain, so list its other spellings, too. They are
 * aliases, which keeps the digest of the file. This can move conf.selector. */
static void add_other_spellings(struct parse *parse, const char *sender) {
    struct conf *conf = parse->conf;
    struct conf_selector alias = {.part = conf->selector[conf->selectors - 1].part,
                                  .is_alias = true};

    for (enum spelling spelling = 0; spelling < SPELLINGS; spelling++) {
        char buffer[SPELLING_BYTES];
        const char *text = spelling_of_sender(sender, spelling, buffer);
        if (text == sender || name_normalize_listed_sender(text, alias.name) <= 0) {
            continue;
        }

        struct conf_selector *added = parse_grow_array(parse, &conf->selector, &conf->selectors,
                                                       &parse->selector_capacity, sizeof *added);
        if (added != NULL) {
            *added = alias;
        }
    }
}

/* Note in `limit` what kind of name the last selector has, or drop the selector if it is invalid.
 * Its memory stays valid. */
static void keep_or_drop_last_selector(struct conf *conf, struct conf_limit *limit,
                                       const struct conf_selector *last) {
    _Static_assert(INVALID_PART == 0, "an invalid name adds no bit to `listed`");
    if (last->part == INVALID_PART) {
        conf->selectors -= 1;
    }
    limit->listed |= last->part;
}

void parse_name_list_option(struct parse *parse) {
    struct conf *conf = parse->conf;
    struct stanza *stanza = parse->object;
    struct conf_limit *limit = &stanza->limit;
    const bool lists_bindings = parse->option->which == CONF_PART_BINDING;
    const bool lists_senders = parse->option->which == CONF_PART_SENDER;
    char name[SLOTSHARE_DOMAIN_MAX + 3]; /* also a '!', and a byte to see that it is too long */

    for (const char *cursor = parse->value; option_next_list_item(&cursor, name, sizeof name);) {
        struct conf_selector *selector = parse_grow_array(
            parse, &conf->selector, &conf->selectors, &parse->selector_capacity, sizeof *selector);
        if (selector == NULL) {
            return;
        }

        if (lists_bindings) {
            selector->part = parse_binding_pattern(parse, name, selector->name);
        } else if (lists_senders) {
            selector->part = parse_sender(parse, name, selector->name);
        } else {
            selector->part = parse_domain_or_host(parse, name, selector->name);
        }
        keep_or_drop_last_selector(conf, limit, selector);

        const char *bare_name = skip_exception_mark(name);
        if (!lists_senders || selector->part == INVALID_PART) {
            continue;
        }
        if (sender_names_user(bare_name)) {
            add_number_of_user(parse, bare_name);
        } else if (spelling_is_international(bare_name)) {
            add_other_spellings(parse, bare_name);
        }
    }

    limit->selectors = (uint32_t)conf->selectors - limit->selector;
}
