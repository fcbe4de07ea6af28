/* SPDX-License-Identifier: MIT */
/*
 * Match an SMTP reply against the operator's rules and the built-in ones. The reply is first
 * reduced to its codes and its words in lower case, and each rule is then searched for in those.
 *
 * The text of a rule has the form "[CODE] [STATUS] PHRASE", for example:
 *
 *     4xx x.7.x too many * {connections|sessions}
 *
 * CODE is a reply code and STATUS an enhanced status code. In both, x stands for any number.
 * A star between spaces is a gap, which stands for any other words of the same sentence. The gaps
 * divide the phrase into parts, and a part of the form {a|b} matches either of its choices.
 */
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
    CODE_LENGTH = 3,                       /* of a reply code, such as 421 */
    CODE_END = CODE_LENGTH + 1,            /* with the space or '-' after it */
    STATUS_MAX = 9,                        /* bytes of an enhanced status code, such as 4.7.28 */
    STATUS_PREFIX_MIN = sizeof "4.7." - 1, /* bytes before its last number */
    STATUS_DOTS = 2,
    ASCII_DELETE = 0x7f,
};

const char *const reply_option[] = {
    [REPLY_TOO_MANY] = "too_many",
    [REPLY_TOO_FAST] = "too_fast",
    [REPLY_BLOCKED] = "blocked",
    [REPLY_IGNORED] = "ignored",
};

/* ---- the rules ---- */

/* The build makes replies.inc from replies.ini, with one REPLY() for each rule. */
#define REPLY(meaning, text, source) {REPLY_##meaning, {(text), sizeof(text) - 1, (source)}},
static const struct {
    enum reply_meaning meaning;
    struct reply_rule rule;
} built_in[] = {
#include "replies.inc"
};
#undef REPLY
enum { BUILT_IN_COUNT = ARRAY_SIZE(built_in) };

enum reply_meaning reply_get_built_in_rule(size_t index, struct reply_rule *rule) {
    if (index >= BUILT_IN_COUNT) {
        return REPLY_UNKNOWN;
    }
    *rule = built_in[index].rule;
    return built_in[index].meaning;
}

/* A rule set stores the operator's rules as lines of text, the latest first. A line has a letter
 * for the meaning, the three digits of the code or three spaces, and the phrase, in lower case:
 *
 *     m421too many connections
 *
 * Only the meanings 'm' and 'f' have a code of their own. The other lines have NEVER_A_CODE instead
 * of the digits, and any code in their phrase. */
enum { LINE_MEANING, LINE_CODE, LINE_PHRASE = LINE_CODE + CODE_LENGTH }; /* offsets in a line */
#define ANY_CODE "   "
#define NEVER_A_CODE "!!!"
static const char meaning_letter[] = {
    [REPLY_TOO_MANY] = 'm', [REPLY_TOO_FAST] = 'f', [REPLY_BLOCKED] = 'b', [REPLY_IGNORED] = 'i'};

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
    const bool has_code_field = meaning == REPLY_TOO_MANY || meaning == REPLY_TOO_FAST;
    const char *code = has_code_field ? ANY_CODE : NEVER_A_CODE;
    const char *phrase = text;

    /* Move a leading reply code into its own field. */
    if (has_code_field && starts_with_error_code(text)) {
        const char *after_code = text + CODE_LENGTH;
        if (*after_code == ' ' || *after_code == '\0') {
            code = text;
            phrase = after_code + strspn(after_code, " ");
        }
    }

    char *replies = NULL;
    const char letter = meaning_letter[meaning];
    if (asprintf(&replies, "%c%.3s%s\n%s", letter, code, phrase, conf->replies) < 0) {
        return -1;
    }
    to_lower_case(replies); /* the other lines are in lower case already */

    free(conf->replies);
    conf->replies = replies;
    return 0;
}

/* ---- a reply ---- */

/* A reply, prepared for matching. All of it is in lower case. */
struct reply {
    char raw[REPLY_READ + 1]; /* the text with its codes and line breaks */
    /* The words of all lines, without their codes, with one space before each. */
    char words[1 + REPLY_READ + 1];
    size_t raw_length, words_length;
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

    if (dots != STATUS_DOTS || end <= STATUS_PREFIX_MIN || end > STATUS_MAX) {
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
    return (unsigned char)c <= ' ' || c == ASCII_DELETE;
}

/* Fill in `words` and `status` from `raw`, one word in each round. */
static void extract_reply_words(struct reply *reply) {
    const char *next = reply->raw;
    const char *end = next + reply->raw_length;
    bool after_newline = true;

    while (next < end) {
        /* Skip the codes at the start of a line, but keep the first enhanced status code. */
        const size_t codes_length = reply_codes_length(reply, next, after_newline);
        if (codes_length > CODE_END && reply->status[0] == '\0') {
            memcpy(reply->status, next + CODE_END, codes_length - CODE_END);
        }
        next += codes_length;

        /* Copy one word. */
        if (next < end && !is_space(*next)) {
            reply->words[reply->words_length++] = ' ';
        }
        while (next < end && !is_space(*next)) {
            reply->words[reply->words_length++] = *next++;
        }

        /* Skip the white space after the word. */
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
 * in angle brackets, where Postfix repeats it without its quotes.
 * @param text  follows the code of the reply, so text[-1] can be read */
static char *start_of_local_part(char *text, char *at_sign, bool in_brackets) {
    char *bracket = in_brackets ? memrchr(text, '<', (size_t)(at_sign - text)) : NULL;
    bool is_quoted = false;
    char *start = at_sign;

    /* Go back to the space or '<' before the address, but not to one within quotes. */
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

/* Reduce each mail address to its '@'. The sender of the message has chosen the words in an
 * address, so they must not make a rule match.
 * @param text  what follows the code of a reply */
static void drop_addresses(char *text) {
    for (char *at_sign = strchr(text, '@'); at_sign != NULL; at_sign = strchr(at_sign + 1, '@')) {
        /* A dot after the domain ends the sentence, and stays. */
        const char *end = at_sign + 1;
        while (is_host_name_char(*end) && (*end != '.' || is_host_name_char(end[1]))) {
            end++;
        }

        char *address = start_of_local_part(text, at_sign, /* in_brackets = */ *end == '>');
        *address = '@';
        memmove(address + 1, end, strlen(end) + 1);
        at_sign = address; /* where it has moved to */
    }
}

/* Prepare the text of a reply for matching. The text must begin with a reply code. */
static void parse_reply(struct reply *reply, const char *text, bool keep_addresses) {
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

/* ---- whether a rule matches ----
 *
 * A `position` points into reply.words. That text begins with a space and ends with a NUL, so a
 * scan in either direction stops within it. */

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

static bool is_at_word_start(const char *position) {
    return !isalpha((unsigned char)position[0]) || !isalpha((unsigned char)position[-1]);
}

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

/* Where in a reply a phrase may begin. Each value includes the conditions of the earlier ones. */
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

/* Return the first occurrence of the words between `text` and `end`; NULL: there is none. */
static const char *find_between(const char *text, const char *end, const char *words,
                                size_t length) {
    return memmem(text, (size_t)(end - text), words, length);
}

/* Return the next occurrence of the words after the one at `previous`, in the same way. */
static const char *find_after(const char *previous, const char *end, const char *words,
                              size_t length) {
    return memmem(previous + 1, (size_t)(end - previous - 1), words, length);
}

/* Return the mark of the first gap; NULL: there is none, or the rule has had GAPS_MAX. */
static const char *find_gap(const char *phrase, size_t length, int gaps_before) {
    if (gaps_before >= GAPS_MAX) {
        return NULL;
    }
    return memmem(phrase, length, " * ", GAP_MARK_LENGTH);
}

/* A choice ends at `choices_end`, or in a list at the next '|'. */
static size_t length_of_choice(const char *choice, const char *choices_end, bool is_list) {
    const char *bar = is_list ? memchr(choice, '|', (size_t)(choices_end - choice)) : NULL;
    const char *choice_end = bar != NULL ? bar : choices_end;
    return (size_t)(choice_end - choice);
}

/* Return whether the phrase occurs between `text` and `end`. This tries each occurrence of each
 * choice of the first part, and calls itself to find the other parts in the same sentence.
 * @param gaps_before  the number of gaps in the rule before `phrase` */
static bool text_contains_phrase(const char *text, const char *end, const char *phrase,
                                 size_t phrase_length, int gaps_before, enum anchor anchor) {
    if (phrase_length == 0) {
        return true;
    }

    const char *gap = find_gap(phrase, phrase_length, gaps_before);
    const size_t part_length = gap != NULL ? (size_t)(gap - phrase) : phrase_length;

    /* A part that is no list is its only choice. */
    const bool is_list = is_list_of_choices(phrase, part_length);
    const char *choice = is_list ? phrase + 1 : phrase;
    const char *choices_end = is_list ? phrase + part_length - 1 : phrase + part_length;

    while (choice < choices_end) {
        const size_t choice_length = length_of_choice(choice, choices_end, is_list);

        const char *found =
            choice_length > 0 ? find_between(text, end, choice, choice_length) : NULL;
        for (; found != NULL; found = find_after(found, end, choice, choice_length)) {
            if (!is_anchored(found, anchor)) {
                continue;
            }
            if (gap == NULL) {
                return true;
            }

            /* The other parts must follow in the same sentence, each at the start of a word. */
            const char *after = found + choice_length;
            const char *other_parts = gap + GAP_MARK_LENGTH;
            const size_t other_length = phrase_length - part_length - GAP_MARK_LENGTH;
            if (text_contains_phrase(after, end_of_sentence(after, end), other_parts, other_length,
                                     gaps_before + 1, MAX(anchor, AT_WORD))) {
                return true;
            }
        }
        choice += choice_length + 1; /* past the '|' */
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

/* Advance *rule past the code pattern with which it begins, such as "4xx" or "x.7.28", and past
 * the space after that. Reduce *rule_length by as much.
 * @param pattern_length  0: the rule has no such pattern, so any code matches
 * @return whether `code` matches the pattern */
static bool consume_code_pattern(const char **rule, size_t *rule_length, size_t pattern_length,
                                 const char *code) {
    char pattern[STATUS_MAX + 1] = "";
    for (size_t i = 0; i < pattern_length; i++) {
        const char c = (*rule)[i];
        pattern[i] = (char)(c == 'x' ? '*' : c);
    }

    const bool has_space = pattern_length > 0 && *rule_length > pattern_length;
    const size_t skipped = has_space ? pattern_length + 1 : pattern_length;
    *rule += skipped;
    *rule_length -= skipped;
    return pattern_length == 0 || fnmatch(pattern, code, 0) == 0;
}

/* Does a rule begin with a plain word, and not with a receiver's own error code? */
static bool begins_with_plain_word(const char *phrase, size_t length) {
    size_t i = 0;
    while (i < length && (isalpha((unsigned char)phrase[i]) || phrase[i] == '-')) {
        i++;
    }
    return i == length || phrase[i] == ' ' || phrase[i] == '{';
}

/* Return whether a rule "[CODE] [STATUS] PHRASE" matches. */
static bool rule_matches_reply(const struct reply *reply, const char *rule, size_t length,
                               enum anchor anchor) {
    const size_t code_length = reply_code_pattern_length(rule, length);
    if (!consume_code_pattern(&rule, &length, code_length, reply->code)) {
        return false;
    }
    const size_t status_length = enhanced_status_length(rule, length);
    if (!consume_code_pattern(&rule, &length, status_length, reply->status)) {
        return false;
    }

    /* A receiver's own error code can be in a URL. */
    if (anchor == IN_PROSE && !begins_with_plain_word(rule, length)) {
        anchor = OUTSIDE_NAMES;
    }
    return text_contains_phrase(reply->words, reply->words + reply->words_length, rule, length,
                                /* gaps_before = */ 0, anchor);
}

static bool earlier_versions_understand(const char *line) {
    return line[LINE_CODE] != NEVER_A_CODE[0];
}

static bool line_has_code(const char *line) {
    return line[LINE_CODE] != ' ' && earlier_versions_understand(line);
}

/* Return whether a line of a rule set matches. */
static bool rule_line_matches(const struct reply *reply, const char *line, size_t length) {
    if (length < LINE_PHRASE) {
        return false;
    }
    if (line_has_code(line) && memcmp(line + LINE_CODE, reply->raw, CODE_LENGTH) != 0) {
        return false;
    }

    const char *phrase = line + LINE_PHRASE;
    if (rule_matches_reply(reply, phrase, length - LINE_PHRASE, ANYWHERE)) {
        return true;
    }

    /* Such a line also matches as plain text of the raw reply. */
    return earlier_versions_understand(line) &&
           memmem(reply->raw, reply->raw_length, phrase, length - LINE_PHRASE) != NULL;
}

static enum reply_meaning meaning_of_line(const char *line) {
    /* The first element is that of REPLY_UNKNOWN, which has no letter. */
    const char *letter = memchr(meaning_letter + 1, line[LINE_MEANING], sizeof meaning_letter - 1);
    return letter != NULL ? (enum reply_meaning)(letter - meaning_letter) : REPLY_UNKNOWN;
}

/* Find the operator's last rule that matches, which is the first such line of the rule set.
 * @param reply  `text` as parse_reply() has prepared it, without mail addresses
 * @return the meaning of the rule that is stored in *rule; REPLY_UNKNOWN: none matches */
static enum reply_meaning match_operator_rules(const struct ruleset *rules, const char *text,
                                               const struct reply *reply, struct reply_rule *rule) {
    struct reply with_addresses; /* for a rule that names a mail address */
    parse_reply(&with_addresses, text, /* keep_addresses = */ true);

    struct compiled compiled;
    uint32_t bytes_left = 0;
    const char *line = NULL;
    if (compiled_rule_set_open(rules, &compiled)) {
        line = compiled_get_string(&compiled, &compiled.header->replies, &bytes_left);
    }

    /* `line` is NULL if the rule set is damaged. Then only the built-in rules apply. */
    while (line != NULL && bytes_left > 0) {
        const char *newline = memchr(line, '\n', bytes_left);
        const size_t line_length = newline != NULL ? (size_t)(newline - line) : bytes_left;
        const bool names_address = memchr(line, '@', line_length) != NULL;

        if (rule_line_matches(names_address ? &with_addresses : reply, line, line_length)) {
            const size_t start = line_has_code(line) ? LINE_CODE : LINE_PHRASE;
            *rule = (struct reply_rule){.text = line + start, .length = line_length - start};
            return meaning_of_line(line);
        }

        const uint32_t newline_length = newline != NULL ? 1 : 0;
        bytes_left -= (uint32_t)line_length + newline_length;
        line += line_length + 1;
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
    parse_reply(&reply, text, /* keep_addresses = */ false);

    enum reply_meaning meaning = REPLY_UNKNOWN;
    if (rules != NULL) {
        meaning = match_operator_rules(rules, text, &reply, rule);
    }

    /* Try the built-in rules if none of the operator's matches. The last rule that matches wins, so
     * go backwards. */
    for (size_t i = BUILT_IN_COUNT; i > 0 && meaning == REPLY_UNKNOWN; i--) {
        const struct reply_rule *candidate = &built_in[i - 1].rule;

        /* Block lists are known by their host names, so such a rule may match inside of one. */
        const bool names_block_list =
            built_in[i - 1].meaning == REPLY_BLOCKED && strchr(candidate->text, ' ') == NULL;
        const enum anchor anchor = names_block_list ? AT_WORD : IN_PROSE;

        if (rule_matches_reply(&reply, candidate->text, candidate->length, anchor)) {
            *rule = *candidate;
            meaning = built_in[i - 1].meaning;
        }
    }
    return meaning;
}
