/* SPDX-License-Identifier: MIT */
/*
 * Handle the options --sender and --address. A sender travels in the place of a binding, as the
 * identity "BINDING,SENDER".
 */
#include "tools/slotshare/names/sender_option.h"

#include <sysexits.h>

#include "conf/base/name.h"
#include "conf/base/sender.h"

void sender_warn_of_mistake(const char *text, const struct typed_sender *sender) {
    const char *mistake = sender_find_mistake(sender->here);
    if (mistake != NULL) {
        print_line(stderr, "warning: the sender \"%s\" %s", text, mistake);
    }
}

int sender_join_options(const struct command *self, const char *binding, const char *sender,
                        char out[SLOTSHARE_BINDING_MAX + 1]) {
    char buffer[SLOTSHARE_SENDER_MAX + 1];
    struct typed_name typed;

    /* With `slotshare run`, the caller is itself the mail server, so its name is taken as it is. */
    const char *resolved = sender;
    if (sender != NULL && strcmp(command_name(self), "run") == 0) {
        const char *number = sender_resolve_user(sender, buffer);
        resolved = number != NULL ? number : sender;
    } else if (sender != NULL && typed_name_read_sender(sender, &typed)) {
        sender_warn_of_mistake(sender, &typed.sender[0]);
        resolved = typed.sender[0].here;
    }

    const int result = slotshare_with_sender(out, binding, resolved);
    if (result != SLOTSHARE_OK) {
        return command_print_library_error(self->program, result, "");
    }
    return EX_OK;
}

int address_join_options(const struct command *self, const char *binding, const char *address,
                         char out[SLOTSHARE_BINDING_MAX + 1]) {
    char name[SOURCE_ADDRESS_SIZE] = SOURCE_ADDRESS_PRIVATE;
    if (strcmp(address, name) != 0 && name_normalize_address(address, name) <= 0) {
        return command_print_usage_error(self, "--address takes an IP address, or 'private'");
    }
    if (name_normalize_binding(binding, out, SLOTSHARE_BINDING_MAX) < 0) {
        return command_print_library_error(self->program, SLOTSHARE_ENAME, "");
    }

    identity_join_binding_address(out, binding != NULL ? binding : "", name);
    return EX_OK;
}
