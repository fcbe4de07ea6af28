/* SPDX-License-Identifier: MIT */
/* Match an SMTP reply against the operator's rules and the built-in ones. The reply is first
 * reduced to its codes and its words in lower case, and each rule is then searched for in those. */
#include "conf/backoff/classify_reply.h"

#include <ctype.h>
#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "conf/ruleset/format.h"

enum {
    GAP_MAX = 96, /* bytes that " * " and the words after it can span */
    GAPS_MAX = 4, /* in a rule */
    GAP_MARK_LENGTH = sizeof " * " - 1,
    CODE_LENGTH = 3,            /* of a reply code, such as 421 */
    CODE_END = CODE_LENGTH + 1, /* with the space or '-' after it */
    STATUS_MAX = 9,             /* bytes of an enhanced status code, such as 4.7.28 */
};

const char *const reply_option[] = {
    [REPLY_TOO_MANY] = "too_many",
    [REPLY_TOO_FAST] = "too_fast",
    [REPLY_BLOCKED] = "blocked",
    [REPLY_IGNORED] = "ignored",
};

/* ---- the rules ---- */

#define REPLY(meaning, text, source) {REPLY_##meaning, {(text), sizeof(text) - 1, (source)}},
static const struct {
    enum reply_meaning meaning;
    struct reply_rule rule;
} built_in[] = {
#include "replies.inc"
};
#undef REPLY
enum { BUILT_IN = ARRAY_SIZE(built_in) };

enum reply_meaning reply_get_built_in_rule(size_t index, struct reply_rule *rule) {
    if (index >= BUILT_IN) {
        return REPLY_UNKNOWN;
    }
    *rule = built_in[index].rule;
    return built_in[index].meaning;
}

/* A rule set stores the operator's rules as lines of text, the latest first. A line has a letter
 * for the meaning, the three digits of the code or three spaces, and the words, in lower case.
 *
 * Earlier versions read these lines, too. They know only the meanings 'm' and 'f', and take every
 * other letter for 'f'. So a line with another meaning has NEVER_A_CODE instead of the digits,
 * which matches no reply there. Also for those versions, the text ends with reply_legacy_rules,
 * which this version skips. */
enum { KIND, CODE, WORDS = CODE + CODE_LENGTH }; /* offsets in a line */
#define NEVER_A_CODE "!!!"
static const char kind_letter[] = {
    [REPLY_TOO_MANY] = 'm', [REPLY_TOO_FAST] = 'f', [REPLY_BLOCKED] = 'b', [REPLY_IGNORED] = 'i'};

#define MANY "m   "
#define FAST "f   "
/* clang-format off */
const char reply_legacy_rules[] =
    MANY "too many concurrent\n"
    MANY "too many connections\n"
    MANY "too many simultaneous\n"
    MANY "too many sessions\n"
    MANY "concurrent connections\n"
    MANY "concurrency limit\n"
    MANY "maximum number of connections\n"
    FAST "connection rate limit\n"
    FAST "unusual rate\n"
    FAST "receiving mail at a rate\n"
    FAST "[tss04]\n"
    FAST "rl0000\n"
    FAST "ofr_\n"
    FAST "ofr0\n";
/* clang-format on */

static bool starts_with_error_code(const char *text) {
    return (text[0] == '4' || text[0] == '5') && isdigit((unsigned char)text[1]) &&
           isdigit((unsigned char)text[2]);
}

static void to_lower_case(char *text) {
    for (; *text != '\0'; text++) {
        *text = (char)tolower((unsigned char)*text);
    }
}

int reply_add_rule(struct conf *conf, enum reply_meaning meaning, const char *text) {
    const bool is_old_meaning = meaning == REPLY_TOO_MANY || meaning == REPLY_TOO_FAST;
    const char *code = is_old_meaning ? "   " : NEVER_A_CODE;
    const char *words = text;
    if (is_old_meaning && starts_with_error_code(text)) {
        const char *after_code = text + CODE_LENGTH;
        if (*after_code == ' ' || *after_code == '\0') {
            code = text;
            words = after_code + strspn(after_code, " ");
        }
    }

    char *replies = NULL;
    if (asprintf(&replies, "%c%.3s%s\n%s", kind_letter[meaning], code, words, conf->replies) < 0) {
        return -1;
    }
    to_lower_case(replies); /* the other lines are in lower case already */

    free(conf->replies);
    conf->replies = replies;
    return 0;
}

/* ---- a reply ---- */

/* A reply in lower case. */
struct reply {
    char raw[REPLY_READ + 1];
    /* The words of all lines, without their codes, with one space before each. */
    char words[REPLY_READ + 1];
    size_t raw_length, length;
    char code[CODE_LENGTH + 1];
    char status[STATUS_MAX + 1]; /* the enhanced status code; "": none */
};

static bool is_digit_or_wildcard(char c) {
    return isdigit((unsigned char)c) || c == 'x';
}

/* Return the length of an enhanced status code, in which x can stand for a number; 0: none. */
static size_t enhanced_status_length(const char *text, size_t length) {
    size_t end = 0;
    int dots = 0;
    while (end < length && (is_digit_or_wildcard(text[end]) || text[end] == '.')) {
        if (text[end] == '.') {
            dots++;
        }
        end++;
    }

    if (dots != 2 || end <= sizeof "4.7." - 1 || end > STATUS_MAX) {
        return 0;
    }
    if (text[1] != '.' || text[end - 1] == '.') {
        return 0;
    }
    const bool is_whole_word = end == length || text[end] == ' ';
    return is_whole_word ? end : 0;
}

/* Return the length of the codes with which a line of the reply begins; 0: no line begins here. */
static size_t reply_codes_length(const struct reply *reply, const char *text, bool after_newline) {
    const size_t left = reply->raw_length - (size_t)(text - reply->raw);
    if (left < CODE_END || memcmp(text, reply->raw, CODE_LENGTH) != 0) {
        return 0;
    }
    if (text[CODE_LENGTH] != '-' && text[CODE_LENGTH] != ' ') {
        return 0;
    }

    /* Some programs join the lines of a reply. Then a '-' or a status shows where one began. */
    const size_t status_length = enhanced_status_length(text + CODE_END, left - CODE_END);
    const bool begins_line = after_newline || text[CODE_LENGTH] == '-' || status_length > 0;
    return begins_line ? CODE_END + status_length : 0;
}

static bool is_space(char c) {
    return (unsigned char)c <= ' ' || c == '\x7f';
}

/* Fill in `words` and `status` from `raw`, one word in each round. */
static void extract_reply_words(struct reply *reply) {
    const char *next = reply->raw;
    const char *end = next + reply->raw_length;
    bool after_newline = true;

    while (next < end) {
        const size_t codes = reply_codes_length(reply, next, after_newline);
        if (codes > CODE_END && reply->status[0] == '\0') {
            memcpy(reply->status, next + CODE_END, codes - CODE_END);
        }
        next += codes;

        if (next < end && !is_space(*next)) {
            reply->words[reply->length++] = ' ';
        }
        while (next < end && !is_space(*next)) {
            reply->words[reply->length++] = *next++;
        }

        after_newline = false;
        for (; next < end && is_space(*next); next++) {
            if (*next == '\n') {
                after_newline = true;
            }
        }
    }
}

static bool is_host_name_char(char c) {
    return isalnum((unsigned char)c) || c == '.' || c == '-' || c == '_' || c == '+';
}

/* Return where the local part before this '@' begins. It can have spaces if it is in quotes, or
 * in angle brackets, where Postfix repeats it without its quotes. */
static char *start_of_local_part(char *text, char *sign, bool in_brackets) {
    char *bracket = in_brackets ? memrchr(text, '<', (size_t)(sign - text)) : NULL;
    bool is_quoted = false;
    char *start = sign;

    while (start > text) {
        if (!is_quoted && (is_space(start[-1]) || start[-1] == '<')) {
            break;
        }
        start--;
        if (*start == '"' && start[-1] != '\\') {
            is_quoted = !is_quoted;
        }
    }

    if (bracket != NULL && bracket < start) {
        return bracket + 1;
    }
    return start;
}

/* Reduce each mail address to its '@'. Whoever sent the message has chosen those words.
 * @param text  what follows the code of a reply */
static void drop_addresses(char *text) {
    for (char *sign = strchr(text, '@'); sign != NULL; sign = strchr(sign + 1, '@')) {
        /* A dot after the domain ends the sentence, and stays. */
        const char *end = sign + 1;
        while (is_host_name_char(*end) && (*end != '.' || is_host_name_char(end[1]))) {
            end++;
        }

        sign = start_of_local_part(text, sign, *end == '>');
        *sign = '@';
        memmove(sign + 1, end, strlen(end) + 1);
    }
}

/* @param text  begins with a code */
static void read_reply(struct reply *reply, const char *text, bool keep_addresses) {
    *reply = (struct reply){0};
    memcpy(reply->raw, text, strnlen(text, REPLY_READ));
    memcpy(reply->code, text, CODE_LENGTH);
    to_lower_case(reply->raw);

    if (!keep_addresses) {
        drop_addresses(reply->raw + CODE_END);
    }
    reply->raw_length = strlen(reply->raw);
    extract_reply_words(reply);
}

/* ---- whether a rule matches ---- */

/* Return where the sentence ends, but at most GAP_MAX bytes later. */
static const char *end_of_sentence(const char *text, const char *end) {
    const char *last = end - text > GAP_MAX ? text + GAP_MAX : end;
    for (; text < last; text++) {
        const bool is_full_stop = *text == '.' && text + 1 < last && text[1] == ' ';
        if (*text == ';' || is_full_stop) {
            return text;
        }
    }
    return last;
}

/* The text has a space before its first letter. */
static bool is_at_word_start(const char *position) {
    return !isalpha((unsigned char)position[0]) || !isalpha((unsigned char)position[-1]);
}

/* The text has a space before its first letter, and ends with a NUL. */
static bool is_inside_host_name(const char *position) {
    while (is_host_name_char(position[-1])) {
        position--;
    }

    /* A word is a host name if it has a dot inside, with a letter after it. */
    for (const char *next = position; is_host_name_char(*next); next++) {
        if (next > position && *next == '.' && isalpha((unsigned char)next[1])) {
            return true;
        }
    }
    return false;
}

static bool is_inside_url(const char *position) {
    const char *word = position;
    while (word[-1] != ' ') {
        word--;
    }
    return memmem(word, (size_t)(position - word), "://", strlen("://")) != NULL;
}

/* Where the words of a rule can begin. Each includes the conditions of those before it. */
enum anchor {
    ANYWHERE,
    AT_WORD,       /* so that "rate" is not in "corporate" */
    OUTSIDE_NAMES, /* "daily" is not in daily.example */
    IN_PROSE       /* nor in https://example.com/daily */
};

static bool is_anchored(const char *position, enum anchor anchor) {
    if (anchor >= AT_WORD && !is_at_word_start(position)) {
        return false;
    }
    if (anchor >= OUTSIDE_NAMES && is_inside_host_name(position)) {
        return false;
    }
    return anchor < IN_PROSE || !is_inside_url(position);
}

/* Has a part of a rule the form {a|b}? */
static bool is_list_of_choices(const char *part, size_t length) {
    return part[0] == '{' && part[length - 1] == '}' && memchr(part, '|', length) != NULL;
}

/* Return whether the words are in the text. " * " stands for any others of the same sentence, and
 * divides the words into parts. A part "{a|b}" stands for either. This finds the first part, and
 * calls itself for the rest. @param gaps  the number of " * " before these words */
static bool text_contains_phrase(const char *text, const char *end, const char *words,
                                 size_t length, int gaps, enum anchor anchor) {
    if (length == 0) {
        return true;
    }

    const char *gap = gaps < GAPS_MAX ? memmem(words, length, " * ", GAP_MARK_LENGTH) : NULL;
    const size_t part_length = gap != NULL ? (size_t)(gap - words) : length;

    /* A part that is no list is its only choice. */
    const bool is_list = is_list_of_choices(words, part_length);
    const char *choice = is_list ? words + 1 : words;
    const char *choices_end = is_list ? words + part_length - 1 : words + part_length;

    while (choice < choices_end) {
        const char *bar = is_list ? memchr(choice, '|', (size_t)(choices_end - choice)) : NULL;
        const char *choice_end = bar != NULL ? bar : choices_end;
        const size_t size = (size_t)(choice_end - choice);

        const char *found = size > 0 ? memmem(text, (size_t)(end - text), choice, size) : NULL;
        for (; found != NULL; found = memmem(found + 1, (size_t)(end - found - 1), choice, size)) {
            if (!is_anchored(found, anchor)) {
                continue;
            }
            if (gap == NULL) {
                return true;
            }

            const char *rest = found + size;
            if (text_contains_phrase(rest, end_of_sentence(rest, end), gap + GAP_MARK_LENGTH,
                                     length - part_length - GAP_MARK_LENGTH, gaps + 1,
                                     MAX(anchor, AT_WORD))) {
                return true;
            }
        }
        choice += size + 1;
    }
    return false;
}

/* Return the length of a code in which x can stand for a digit; 0: none. */
static size_t reply_code_pattern_length(const char *text, size_t length) {
    if (length < CODE_LENGTH || (text[0] != '4' && text[0] != '5')) {
        return 0;
    }
    if (length > CODE_LENGTH && text[CODE_LENGTH] != ' ') {
        return 0;
    }
    return is_digit_or_wildcard(text[1]) && is_digit_or_wildcard(text[2]) ? CODE_LENGTH : 0;
}

/* Skip the code with which a rule begins, in which x stands for any number, and compare it.
 * @param size  its length; 0: none, so any code matches
 * @return false: `code` is another one */
static bool match_reply_code(const char **line, size_t *length, size_t size, const char *code) {
    char pattern[STATUS_MAX + 1] = "";
    for (size_t i = 0; i < size; i++) {
        const char c = (*line)[i];
        pattern[i] = (char)(c == 'x' ? '*' : c);
    }

    const bool has_space = size > 0 && *length > size;
    const size_t skipped = has_space ? size + 1 : size;
    *line += skipped;
    *length -= skipped;
    return size == 0 || fnmatch(pattern, code, 0) == 0;
}

/* Does a rule begin with a plain word, and not with a receiver's own error code? */
static bool begins_with_plain_word(const char *line, size_t length) {
    size_t i = 0;
    while (i < length && (isalpha((unsigned char)line[i]) || line[i] == '-')) {
        i++;
    }
    return i == length || line[i] == ' ' || line[i] == '{';
}

/* Return whether a rule "[CODE] [STATUS] WORDS" matches. */
static bool rule_matches_reply(const struct reply *reply, const char *line, size_t length,
                               enum anchor anchor) {
    if (!match_reply_code(&line, &length, reply_code_pattern_length(line, length), reply->code)) {
        return false;
    }
    if (!match_reply_code(&line, &length, enhanced_status_length(line, length), reply->status)) {
        return false;
    }

    /* A receiver's own error code can be in a URL. */
    if (anchor == IN_PROSE && !begins_with_plain_word(line, length)) {
        anchor = OUTSIDE_NAMES;
    }
    return text_contains_phrase(reply->words, reply->words + reply->length, line, length, 0,
                                anchor);
}

static bool line_has_code(const char *line) {
    return line[CODE] != ' ' && line[CODE] != NEVER_A_CODE[0];
}

/* Return whether a line of a rule set matches. */
static bool rule_line_matches(const struct reply *reply, const char *line, size_t length) {
    if (length < WORDS) {
        return false;
    }
    if (line_has_code(line) && memcmp(line + CODE, reply->raw, CODE_LENGTH) != 0) {
        return false;
    }

    const char *words = line + WORDS;
    if (rule_matches_reply(reply, words, length - WORDS, ANYWHERE)) {
        return true;
    }

    /* A line that earlier versions understand also matches as plain text of the raw reply. */
    return line[CODE] != NEVER_A_CODE[0] &&
           memmem(reply->raw, reply->raw_length, words, length - WORDS) != NULL;
}

static enum reply_meaning meaning_of_line(const char *line) {
    /* The first element is that of REPLY_UNKNOWN, which has no letter. */
    const char *letter = memchr(kind_letter + 1, line[KIND], sizeof kind_letter - 1);
    return letter != NULL ? (enum reply_meaning)(letter - kind_letter) : REPLY_UNKNOWN;
}

/* Find the operator's last rule that matches. */
static enum reply_meaning match_configured_rules(const struct ruleset *rules, const char *text,
                                                 const struct reply *reply,
                                                 struct reply_rule *rule) {
    struct reply with_addresses; /* for a rule that names a mail address */
    read_reply(&with_addresses, text, true);

    struct compiled compiled;
    uint32_t left = 0;
    const char *line = NULL;
    if (compiled_rule_set_open(rules, &compiled)) {
        line = compiled_get_string(&compiled, &compiled.header->replies, &left);
    }

    const size_t legacy_length = sizeof reply_legacy_rules - 1;
    if (line != NULL && left >= legacy_length &&
        memcmp(line + left - legacy_length, reply_legacy_rules, legacy_length) == 0) {
        left -= (uint32_t)legacy_length;
    }

    while (line != NULL && left > 0) {
        const char *newline = memchr(line, '\n', left);
        const size_t size = newline != NULL ? (size_t)(newline - line) : left;
        const bool names_address = memchr(line, '@', size) != NULL;

        if (rule_line_matches(names_address ? &with_addresses : reply, line, size)) {
            const size_t start = line_has_code(line) ? CODE : WORDS;
            *rule = (struct reply_rule){.text = line + start, .length = size - start};
            return meaning_of_line(line);
        }

        const uint32_t newline_length = newline != NULL ? 1 : 0;
        left -= (uint32_t)size + newline_length;
        line += size + 1;
    }
    return REPLY_UNKNOWN;
}

enum reply_meaning reply_classify(const struct ruleset *rules, const char *text,
                                  struct reply_rule *rule) {
    struct reply reply;
    struct reply_rule unused;
    if (rule == NULL) {
        rule = &unused;
    }
    if (!starts_with_error_code(text)) {
        return REPLY_UNKNOWN;
    }
    read_reply(&reply, text, false);

    enum reply_meaning meaning = REPLY_UNKNOWN;
    if (rules != NULL) {
        meaning = match_configured_rules(rules, text, &reply, rule);
    }

    /* The last rule that matches wins, so go backwards. */
    for (size_t i = BUILT_IN; i > 0 && meaning == REPLY_UNKNOWN; i--) {
        const struct reply_rule *candidate = &built_in[i - 1].rule;

        /* Block lists are known by their host names, so such a rule may match inside of one. */
        const bool is_list_name =
            built_in[i - 1].meaning == REPLY_BLOCKED && strchr(candidate->text, ' ') == NULL;
        const enum anchor anchor = is_list_name ? AT_WORD : IN_PROSE;

        if (rule_matches_reply(&reply, candidate->text, candidate->length, anchor)) {
            *rule = *candidate;
            meaning = built_in[i - 1].meaning;
        }
    }
    return meaning;
}
