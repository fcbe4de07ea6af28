/* SPDX-License-Identifier: MIT */
/* Build the command lines that status output suggests, quoted for a shell. */
#include "shm/monitor/suggested_command.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "conf/base/sender.h"
#include "shm/util/text.h"

void write_shell_quoted_option(FILE *out, const char *option, const char *value) {
    if (value != NULL && *value != '\0') {
        fprintf(out, " --%s ", option);
        text_shell_quote(out, value);
    }
}

void write_section_options(FILE *out, const struct slotshare_section *names) {
    const struct identity from = identity_split(names->binding);

    write_shell_quoted_option(out, "limit", names->limit);
    write_shell_quoted_option(out, "binding", from.binding);
    write_shell_quoted_option(out, "sender", from.sender);
    write_shell_quoted_option(out, "address", from.address);
    write_shell_quoted_option(out, "domain", names->domain);
    write_shell_quoted_option(out, "host", names->host);
    write_shell_quoted_option(out, "rate", names->rate);
}

void write_segment_options(FILE *out, const char *name, const char *directory) {
    if (name != NULL && strcmp(name, "slotshare") != 0) {
        write_shell_quoted_option(out, "name", name);
    }

    /* SLOTSHARE_DIR replaces the default, so then even the usual directory must be named. */
    if (directory != NULL &&
        (strcmp(directory, "/run/slotshare") != 0 || getenv("SLOTSHARE_DIR") != NULL)) {
        write_shell_quoted_option(out, "directory", directory);
    }
}

static bool begins_with_words(const char *command, const char *words) {
    const size_t length = strlen(words);
    return strncmp(command, words, length) == 0 &&
           (command[length] == '\0' || command[length] == ' ');
}

bool command_takes_segment_options(const char *command) {
    if (begins_with_words(command, "shmstat")) {
        return true;
    }
    return begins_with_words(command, "slotshare") &&
           !begins_with_words(command, "slotshare enroll");
}

bool host_has_systemd(void) {
    return access("/run/systemd/system", F_OK) == 0;
}

void format_command(char *out, size_t size, const char *words, const char *operand) {
    memset(out, 0, size);

    FILE *text = fmemopen(out, size - 1, "w");
    if (text != NULL) {
        fprintf(text, "%s ", words);
        text_shell_quote(text, operand);
        (void)fclose(text);
    }
}
