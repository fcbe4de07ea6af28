/* SPDX-License-Identifier: MIT */
/* Make the blocking calls of <slotshare/smtp.h> for a test that has the socket. Usage: smtp_steps
 * HOST WAIT_SECONDS LOGIN. Each line of the input is a step with the number of recipients, "closed"
 * or a reply, and gets True or False. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <slotshare/smtp.h>

int main(int argc, char **argv) {
    if (argc != 4) {
        return EXIT_FAILURE;
    }
    const unsigned wait_ms = 1000 * (unsigned)strtoul(argv[2], NULL, 10);
    const struct slotshare_mail route = {.size = sizeof route, .host = argv[1], .sender = argv[3]};
    struct slotshare_mail mail = route;
    slotshare_smtp *smtp = slotshare_smtp_new(NULL);

    for (char line[1024]; fgets(line, sizeof line, stdin) != NULL;) {
        int result = SLOTSHARE_OK;
        if (strncmp(line, "connect ", strlen("connect ")) == 0) {
            result = slotshare_smtp_connect(smtp, &route, wait_ms);
        } else if (strncmp(line, "mail ", strlen("mail ")) == 0) {
            mail.recipients = (unsigned)strtoul(line + strlen("mail "), NULL, 10);
            result = slotshare_smtp_mail(smtp, &mail);
        } else if (strncmp(line, "data ", strlen("data ")) == 0) {
            result = slotshare_smtp_data(smtp, mail.recipients);
        } else if (strcmp(line, "closed\n") == 0) {
            slotshare_smtp_closed(smtp);
        } else {
            slotshare_smtp_reply(smtp, line, strlen(line));
        }

        puts(result == SLOTSHARE_OK ? "True" : "False");
        (void)fflush(stdout);
    }

    slotshare_smtp_free(smtp);
    return EXIT_SUCCESS;
}
