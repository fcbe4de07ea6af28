/* SPDX-License-Identifier: MIT */
/* Command lines of slotshare's commands, with their real tables, and single words: senders, and
 * addresses of connections in slotshare-socket and the adapters. The first byte selects one. The
 * rest are words, each with a NUL. */
#include <string.h>

#include "conf/base/local_user.h"
#include "conf/check/name_fit.h"
#include "tests/fuzz/input.h"
#include "tools/adapters/lib/tcp_state.h"
#include "tools/slotshare/base/commands.h"

enum { WORDS_MAX = 24, ROOM = 4096 };

static const struct command *const commands[] = {
    &command_check,   &command_explain, &command_member,   &command_mx,        &command_reload,
    &command_run,     &command_status,  &command_override, &command_drain,     &command_resume,
    &command_history, &command_changes, &command_quota,    &command_providers, &command_pause,
    &command_sender,  &command_notify};
enum { COMMANDS = sizeof commands / sizeof commands[0] };

static void parse(const struct command *command, char *words, size_t size) {
    /* Larger than any command's settings. */
    static max_align_t settings[512];
    char *argv[WORDS_MAX + 2] = {words};
    int argc = 1;

    argv[0] = (char *)command->program;
    for (size_t at = 0; at < size && argc <= WORDS_MAX; at += strlen(words + at) + 1) {
        argv[argc++] = words + at;
    }
    argv[argc] = NULL;
    for (const struct option_row *row = command->options; row->kind != OPTION_HELP; row++) {
        must(row->offset + sizeof(int64_t) <= sizeof settings, "settings");
    }
    memset(settings, 0, sizeof settings);
    int first = 0;
    must(command_parse(command, argc, argv, settings, &first) >= 0 || (first >= 1 && first <= argc),
         "an operand that is none");
    for (const struct option_row *row = command->options; row->kind != OPTION_HELP; row++) {
        int64_t value;
        if (row->kind != OPTION_NUMBER && row->kind != OPTION_SECONDS &&
            row->kind != OPTION_FOREVER) {
            continue;
        }
        memcpy(&value, (const char *)settings + row->offset, sizeof value);
        must(value == 0 || (value >= row->low && value <= row->high) ||
                 (row->kind == OPTION_FOREVER && value == -1),
             "a value out of range");
    }
}

static void parse_sender(const char *text) {
    struct typed_name typed;

    (void)typed_name_read_sender(text, &typed);
    for (size_t i = 0; i < typed.senders; i++) {
        const char *sender = typed.sender[i].here;
        must(!sender_is_local_user(sender) ||
                 sender_is_listed_as(sender, sender_forms(sender).counted),
             "a user is not listed by the name that it counts by");
        (void)spelling_compare_domain(sender, text);
    }
    (void)typed_name_fit(&typed, /* mx_host = */ NULL, "limit:each,sender:bob,host:*.example");
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static char words[ROOM + 1];
    struct input input = {data, size};

    uint8_t choice = input_byte(&input);
    size_t length = input.left < ROOM ? input.left : ROOM;
    if (length > 0) {
        memcpy(words, input.at, length);
    }
    words[length] = '\0';
    if (choice % (COMMANDS + 1) == COMMANDS) {
        struct connection_ends ends;
        (void)connection_parse_endpoints(&ends, words);
        parse_sender(words);
    } else {
        parse(commands[choice % (COMMANDS + 1)], words, length);
    }
    return 0;
}
