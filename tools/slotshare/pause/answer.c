/* SPDX-License-Identifier: MIT */
/* Make the remarks of an answer (answer.h). */
#include "tools/slotshare/pause/answer.h"

#include <stdarg.h>

#include "shm/monitor/health/host.h"
#include "shm/monitor/limit_command.h"
#include "tools/slotshare/adapters/adapters.h"
#include "tools/slotshare/base/commands.h"

void answer_add_remark(json_t *list, const char *cause, json_t *command, const char *format, ...) {
    char text[PROBLEM_TEXT_MAX];
    va_list arguments;

    va_start(arguments, format);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);

    (void)json_array_append_new(list, json_pack("{s:s, s:o, s:o*}", "cause", cause, "text",
                                                text_to_json_string(text), "command", command));
}

json_t *answer_pause_command(const struct bridge_client *client, enum pause_kind kind,
                             const char *value) {
    char command[PROBLEM_TEXT_MAX] = "";

    FILE *text = fmemopen(command, sizeof command - 1, "w");
    if (text != NULL) {
        limit_command_write_pause(text, kind, value, client->name, client->directory);
        (void)fclose(text);
    }
    return text_to_json_string(command);
}

const json_t *answer_adapter_of_way(const json_t *way) {
    return adapter_named(field_text(way, "name"));
}

const char *answer_command_of_way(const json_t *way) {
    return json_string_value(json_object_get(answer_adapter_of_way(way), "command"));
}

/* Such a way shows under the name of whatever reports for it, such as slotshare-socket. */
bool answer_is_way_of_library(const json_t *way) {
    return answer_adapter_of_way(way) == NULL;
}
