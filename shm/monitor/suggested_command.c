/* SPDX-License-Identifier: MIT */
/*
 * Build the command lines that status output suggests, such as
 *
 *     slotshare override set 0 --for 1d --sender 'a b' --name other
 *
 * Operators paste them into a shell, and names can come from outside, so each value is quoted if
 * necessary.
 */
#include "shm/monitor/suggested_command.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "conf/base/passwd_file.h"
#include "conf/base/sender.h"
#include "conf/check/typed_name.h"
#include "shm/util/text.h"

void suggested_command_write_option(FILE *out, const char *option, const char *value) {
    if (value != NULL && *value != '\0') {
        fprintf(out, " --%s ", option);
        text_shell_quote(out, value);
    }
}

struct suggested_sender suggested_command_name_sender(const char *sender) {
    struct suggested_sender name;
    struct passwd_user user;
    const bool fits_user = *sender != '\0' && passwd_file_find_name(sender, &user);

    (void)snprintf(name.text, sizeof name.text, "%s%s", fits_user ? TYPED_LOGIN : "", sender);
    return name;
}

void suggested_command_write_section(FILE *out, const struct slotshare_section *names) {
    const struct identity from = identity_split(names->binding);

    suggested_command_write_option(out, "limit", names->limit);
    suggested_command_write_option(out, "binding", from.binding);
    suggested_command_write_option(out, "sender", suggested_command_name_sender(from.sender).text);
    suggested_command_write_option(out, "address", from.address);
    suggested_command_write_option(out, "domain", names->domain);
    suggested_command_write_option(out, "host", names->host);
    suggested_command_write_option(out, "rate", names->rate);
}

void suggested_command_write_segment(FILE *out, const char *name, const char *directory) {
    if (name != NULL && strcmp(name, "slotshare") != 0) {
        suggested_command_write_option(out, "name", name);
    }

    /* SLOTSHARE_DIR replaces the default, so then even the usual directory must be named. */
    if (directory != NULL &&
        (strcmp(directory, "/run/slotshare") != 0 || getenv("SLOTSHARE_DIR") != NULL)) {
        suggested_command_write_option(out, "directory", directory);
    }
}

static bool begins_with_words(const char *command, const char *words) {
    const size_t length = strlen(words);
    return strncmp(command, words, length) == 0 &&
           (command[length] == '\0' || command[length] == ' ');
}

bool suggested_command_takes_segment(const char *command) {
    if (begins_with_words(command, "shmstat")) {
        return true;
    }
    return begins_with_words(command, "slotshare") &&
           !begins_with_words(command, "slotshare enroll");
}

bool host_has_systemd(void) {
    return access("/run/systemd/system", F_OK) == 0;
}

void suggested_command_format(char *out, size_t size, const char *words, const char *operand) {
    /* The stream does not get the last byte, so a text that is cut still has a terminator. */
    memset(out, 0, size);

    FILE *text = fmemopen(out, size - 1, "w");
    if (text != NULL) {
        fprintf(text, "%s ", words);
        text_shell_quote(text, operand);
        (void)fclose(text);
    }
}
