/* SPDX-License-Identifier: MIT */
#include "conf/backoff/classify_reply.h"

#include <ctype.h>
#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "conf/ruleset/format.h"

enum {
    GAP_MAX = 96,   /* bytes that " * " and the words after it can span */
    GAPS_MAX = 4,   /* in a line */
    STATUS_MAX = 9, /* bytes of an enhanced status code, such as 4.7.28 */
};

const char *const reply_option[] = {
    [REPLY_TOO_MANY] = "too_many",
    [REPLY_TOO_FAST] = "too_fast",
    [REPLY_BLOCKED] = "blocked",
    [REPLY_IGNORED] = "ignored",
};

/* ---- the lines ---- */

#define REPLY(meaning, text, source) {REPLY_##meaning, {(text), sizeof(text) - 1, (source)}},
static const struct {
    enum reply_meaning meaning;
    struct reply_rule rule;
} built_in[] = {
#include "replies.inc"
};
#undef REPLY
enum { BUILT_IN = sizeof built_in / sizeof *built_in };

enum reply_meaning reply_get_built_in_rule(size_t index, struct reply_rule *rule) {
    if (index >= BUILT_IN) {
        return REPLY_UNKNOWN;
    }
    *rule = built_in[index].rule;
    return built_in[index].meaning;
}

/* The lines of a rule set are text: the meaning ('m' or 'f'), the three digits of the code or three
 * spaces, and the words, in lower case. Earlier versions read them, too. They take every other
 * meaning for 'f', but a line with NEW instead of the digits fits no reply there. For the same
 * reason each rule set ends with reply_legacy_rules, which this version skips. */
enum { KIND, CODE, WORDS = CODE + 3 };
#define NEW "!!!"
static const char kinds[] = {
    [REPLY_TOO_MANY] = 'm', [REPLY_TOO_FAST] = 'f', [REPLY_BLOCKED] = 'b', [REPLY_IGNORED] = 'i'};

#define MANY "m   "
#define FAST "f   "
const char reply_legacy_rules[] =
    MANY "too many concurrent\n" MANY "too many connections\n" MANY "too many simultaneous\n" MANY
         "too many sessions\n" MANY "concurrent connections\n" MANY "concurrency limit\n" MANY
         "maximum number of connections\n" FAST "connection rate limit\n" FAST "unusual rate\n" FAST
         "receiving mail at a rate\n" FAST "[tss04]\n" FAST "rl0000\n" FAST "ofr_\n" FAST "ofr0\n";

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
    const bool former = meaning == REPLY_TOO_MANY || meaning == REPLY_TOO_FAST;
    const bool code = former && starts_with_error_code(text) && (text[3] == ' ' || text[3] == '\0');
    const char *words = code ? text + 3 + strspn(text + 3, " ") : text;
    char *replies = NULL;
    if (asprintf(&replies, "%c%.3s%s\n%s", kinds[meaning],
                 code     ? text
                 : former ? "   "
                          : NEW,
                 words, conf->replies) < 0) {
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
    char code[4];
    char status[STATUS_MAX + 1]; /* the enhanced status code; "": none */
};

/* Return the length of an enhanced status code, in which x can stand for a number; 0: none. */
static size_t enhanced_status_length(const char *text, size_t length) {
    size_t i = 0;
    int dots = 0;
    while (i < length && (isdigit((unsigned char)text[i]) || text[i] == 'x' || text[i] == '.')) {
        dots += text[i++] == '.' ? 1 : 0;
    }
    return dots == 2 && i > 4 && i <= STATUS_MAX && text[1] == '.' && text[i - 1] != '.' &&
                   (i == length || text[i] == ' ')
               ? i
               : 0;
}

/* Return the length of the codes with which a line of the reply begins; 0: no line begins here. */
static size_t reply_codes_length(const struct reply *reply, const char *at, bool new_line) {
    const size_t left = reply->raw_length - (size_t)(at - reply->raw);
    if (left < 4 || memcmp(at, reply->raw, 3) != 0 || (at[3] != '-' && at[3] != ' ')) {
        return 0;
    }
    const size_t status = enhanced_status_length(at + 4, left - 4);
    /* Some programs join the lines of a reply. */
    return new_line || at[3] == '-' || status > 0 ? 4 + status : 0;
}

static bool is_space(char c) {
    return (unsigned char)c <= ' ' || c == '\x7f';
}

static void extract_reply_words(struct reply *reply) {
    const char *at = reply->raw;
    const char *end = at + reply->raw_length;
    bool new_line = true;
    while (at < end) {
        const size_t codes = reply_codes_length(reply, at, new_line);
        if (codes > 4 && reply->status[0] == '\0') {
            memcpy(reply->status, at + 4, codes - 4);
        }
        at += codes;
        new_line = false;
        if (at < end && !is_space(*at)) {
            reply->words[reply->length++] = ' ';
        }
        while (at < end && !is_space(*at)) {
            reply->words[reply->length++] = *at++;
        }
        for (; at < end && is_space(*at); at++) {
            new_line = new_line || *at == '\n';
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
    bool quoted = false;
    char *at = sign;

    while (at > text && (quoted || (!is_space(at[-1]) && at[-1] != '<'))) {
        at--;
        if (*at == '"' && at[-1] != '\\') {
            quoted = !quoted;
        }
    }
    return bracket != NULL && bracket < at ? bracket + 1 : at;
}

/* Reduce each mail address to its '@'. Whoever sent the message has chosen those words.
 * @param text  what follows the code of a reply */
static void drop_addresses(char *text) {
    for (char *sign = strchr(text, '@'); sign != NULL; sign = strchr(sign + 1, '@')) {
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
    memcpy(reply->code, text, 3);
    to_lower_case(reply->raw);

    if (!keep_addresses) {
        drop_addresses(reply->raw + 4);
    }
    reply->raw_length = strlen(reply->raw);
    extract_reply_words(reply);
}

/* ---- whether a line fits ---- */

static const char *end_of_sentence(const char *at, const char *end) {
    const char *last = end - at > GAP_MAX ? at + GAP_MAX : end;
    for (; at < last; at++) {
        if (*at == ';' || (*at == '.' && at + 1 < last && at[1] == ' ')) {
            return at;
        }
    }
    return last;
}

/* The text has a space before its first letter. */
static bool is_at_word_start(const char *at) {
    return !isalpha((unsigned char)at[0]) || !isalpha((unsigned char)at[-1]);
}

/* The text has a space before its first letter, and ends with a NUL. */
static bool is_inside_host_name(const char *at) {
    while (is_host_name_char(at[-1])) {
        at--;
    }
    for (const char *next = at; is_host_name_char(*next); next++) {
        if (next > at && *next == '.' && isalpha((unsigned char)next[1])) {
            return true;
        }
    }
    return false;
}

static bool is_inside_url(const char *at) {
    const char *word = at;
    while (word[-1] != ' ') {
        word--;
    }
    return memmem(word, (size_t)(at - word), "://", 3) != NULL;
}

/* Where the words of a line can begin. Each includes the conditions of those before it. */
enum anchor {
    ANYWHERE,
    AT_WORD,       /* so that "rate" is not in "corporate" */
    OUTSIDE_NAMES, /* "daily" is not in daily.example */
    IN_PROSE       /* nor in https://example.com/daily */
};

static bool is_anchored(const char *at, enum anchor anchor) {
    return (anchor < AT_WORD || is_at_word_start(at)) &&
           (anchor < OUTSIDE_NAMES || !is_inside_host_name(at)) &&
           (anchor < IN_PROSE || !is_inside_url(at));
}

/* Return whether the words are in the text. " * " stands for any others of the same sentence, and
 * divides the words into parts. A part "{a|b}" stands for either. */
static bool text_contains_phrase(const char *text, const char *end, const char *words,
                                 size_t length, int gaps, enum anchor anchor) {
    if (length == 0) {
        return true;
    }

    const char *gap = gaps < GAPS_MAX ? memmem(words, length, " * ", 3) : NULL;
    const size_t part = gap != NULL ? (size_t)(gap - words) : length;
    const bool list = words[0] == '{' && words[part - 1] == '}' && memchr(words, '|', part) != NULL;
    const char *last = list ? words + part - 1 : words + part;

    for (const char *choice = list ? words + 1 : words; choice < last;) {
        const char *bar = list ? memchr(choice, '|', (size_t)(last - choice)) : NULL;
        const size_t size = (size_t)((bar != NULL ? bar : last) - choice);
        const char *at = size > 0 ? memmem(text, (size_t)(end - text), choice, size) : NULL;
        for (; at != NULL; at = memmem(at + 1, (size_t)(end - at - 1), choice, size)) {
            if (is_anchored(at, anchor) &&
                (gap == NULL ||
                 text_contains_phrase(at + size, end_of_sentence(at + size, end), gap + 3,
                                      length - part - 3, gaps + 1, MAX(anchor, AT_WORD)))) {
                return true;
            }
        }
        choice += size + 1;
    }
    return false;
}

/* Return the length of a code in which x can stand for a digit; 0: none. */
static size_t reply_code_pattern_length(const char *text, size_t length) {
    if (length < 3 || (text[0] != '4' && text[0] != '5') || (length > 3 && text[3] != ' ')) {
        return 0;
    }
    return (isdigit((unsigned char)text[1]) || text[1] == 'x') &&
                   (isdigit((unsigned char)text[2]) || text[2] == 'x')
               ? 3
               : 0;
}

/* Read the code with which a line begins, in which x stands for any number.
 * @param size  its length; 0: none, so any code fits
 * @return false: it is another one */
static bool match_reply_code(const char **line, size_t *length, size_t size, const char *code) {
    char pattern[STATUS_MAX + 1] = "";
    for (size_t i = 0; i < size; i++) {
        pattern[i] = (char)((*line)[i] == 'x' ? '*' : (*line)[i]);
    }
    const size_t whole = size > 0 && *length > size ? size + 1 : size;
    *line += whole;
    *length -= whole;
    return size == 0 || fnmatch(pattern, code, 0) == 0;
}

/* Does a line begin with a plain word? The codes of receivers can be in a URL. */
static bool begins_with_plain_word(const char *line, size_t length) {
    size_t i = 0;
    while (i < length && (isalpha((unsigned char)line[i]) || line[i] == '-')) {
        i++;
    }
    return i == length || line[i] == ' ' || line[i] == '{';
}

/* Return whether a line "[CODE] [STATUS] WORDS" fits. */
static bool rule_matches_reply(const struct reply *reply, const char *line, size_t length,
                               enum anchor anchor) {
    if (!match_reply_code(&line, &length, reply_code_pattern_length(line, length), reply->code) ||
        !match_reply_code(&line, &length, enhanced_status_length(line, length), reply->status)) {
        return false;
    }
    return text_contains_phrase(
        reply->words, reply->words + reply->length, line, length, 0,
        anchor == IN_PROSE && !begins_with_plain_word(line, length) ? OUTSIDE_NAMES : anchor);
}

/* Return whether a line of a rule set fits. */
static bool rule_line_matches(const struct reply *reply, const char *line, size_t length) {
    if (length < WORDS) {
        return false;
    }
    const char *words = line + WORDS;
    if (line[CODE] != ' ' && line[CODE] != NEW[0] && memcmp(line + CODE, reply->raw, 3) != 0) {
        return false;
    }
    return rule_matches_reply(reply, words, length - WORDS, ANYWHERE) ||
           (line[CODE] != NEW[0] &&
            memmem(reply->raw, reply->raw_length, words, length - WORDS) != NULL);
}

static enum reply_meaning match_configured_rules(const struct ruleset *rules, const char *text,
                                                 const struct reply *reply,
                                                 struct reply_rule *rule) {
    struct reply with_addresses; /* for a line that names one */
    read_reply(&with_addresses, text, true);

    struct compiled compiled;
    uint32_t left = 0;
    const char *line = compiled_rule_set_open(rules, &compiled)
                           ? compiled_get_string(&compiled, &compiled.header->replies, &left)
                           : NULL;
    const size_t former = sizeof reply_legacy_rules - 1;
    if (line != NULL && left >= former &&
        memcmp(line + left - former, reply_legacy_rules, former) == 0) {
        left -= (uint32_t)former;
    }
    while (line != NULL && left > 0) {
        const char *end = memchr(line, '\n', left);
        const size_t size = end != NULL ? (size_t)(end - line) : left;
        if (rule_line_matches(memchr(line, '@', size) != NULL ? &with_addresses : reply, line,
                              size)) {
            const size_t skip = line[CODE] == ' ' || line[CODE] == NEW[0] ? WORDS : CODE;
            *rule = (struct reply_rule){.text = line + skip, .length = size - skip};
            const char *kind = memchr(kinds + 1, line[KIND], sizeof kinds - 1);
            return kind != NULL ? (enum reply_meaning)(kind - kinds) : REPLY_UNKNOWN;
        }
        left -= (uint32_t)size + (end != NULL ? 1 : 0);
        line += size + 1;
    }
    return REPLY_UNKNOWN;
}

enum reply_meaning reply_classify(const struct ruleset *rules, const char *text,
                                  struct reply_rule *rule) {
    struct reply reply;
    struct reply_rule unused;
    rule = rule != NULL ? rule : &unused;
    if (!starts_with_error_code(text)) {
        return REPLY_UNKNOWN;
    }

    read_reply(&reply, text, false);
    enum reply_meaning meaning =
        rules != NULL ? match_configured_rules(rules, text, &reply, rule) : REPLY_UNKNOWN;
    for (size_t i = BUILT_IN; i > 0 && meaning == REPLY_UNKNOWN; i--) {
        /* Block lists are known by their host names. */
        const bool list_name = built_in[i - 1].meaning == REPLY_BLOCKED &&
                               strchr(built_in[i - 1].rule.text, ' ') == NULL;
        const enum anchor anchor = list_name ? AT_WORD : IN_PROSE;
        if (rule_matches_reply(&reply, built_in[i - 1].rule.text, built_in[i - 1].rule.length,
                               anchor)) {
            *rule = built_in[i - 1].rule;
            meaning = built_in[i - 1].meaning;
        }
    }
    return meaning;
}
