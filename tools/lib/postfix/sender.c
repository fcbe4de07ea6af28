/* SPDX-License-Identifier: MIT */
#include "tools/lib/postfix/sender.h"

#include <arpa/inet.h>
#include <stdlib.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/macros.h"
#include "conf/base/sender.h"

#define LOOPBACK "127.0.0.0/8+::1/128"

/* @return NULL: the text begins otherwise */
static const char *after_prefix(const char *text, const char *prefix) {
    return strncmp(text, prefix, strlen(prefix)) == 0 ? text + strlen(prefix) : NULL;
}

/* ---- the records of a queue file (rec_type.h and record.c in Postfix) ---- */

enum {
    RECORD_SIZES = 'C',
    RECORD_SENDER = 'S',
    RECORD_ATTRIBUTE = 'A',
    RECORD_RECIPIENT = 'R',
    RECORD_DELIVERED = 'D',
    RECORD_MESSAGE = 'M',
    RECORD_LINE = 'N',
    RECORD_PART_OF_LINE = 'L',
    RECORD_AFTER_MESSAGE = 'X',
    RECORD_POINTER = 'p' /* a milter's change is at the end of the file */
};
enum { RECORDS_MAX = 5000, HEAD_MAX = 5, TEXT_MAX = 2048 };

struct reader {
    int fd;
    off_t next;       /* the offset of the next record */
    unsigned records; /* how many were read; pointers could form a loop */
    unsigned char block[8192];
    off_t block_start, block_end;
    int type;                /* of the last record; 0: there are no more */
    char text[TEXT_MAX + 1]; /* its beginning */
};

/* Each record has a type, a length in groups of 7 bits, and its text. */
static bool read_record(struct reader *in) {
    enum { MORE = 0x80 };
    const bool has_end_of_file =
        in->block_end > 0 && in->block_end - in->block_start < (off_t)sizeof in->block;
    if (in->next < in->block_start ||
        (!has_end_of_file && in->next + HEAD_MAX + TEXT_MAX > in->block_end)) {
        const ssize_t got = pread(in->fd, in->block, sizeof in->block, in->next);
        in->block_start = in->next;
        in->block_end = in->next + MAX(got, 0);
    }
    in->type = 0;
    if (in->next + 2 > in->block_end || ++in->records > RECORDS_MAX) {
        return false;
    }

    const unsigned char *record = in->block + (in->next - in->block_start);
    const size_t left = (size_t)(in->block_end - in->next);
    size_t head = 1, length = 0;
    do {
        length |= (size_t)(record[head] & (MORE - 1)) << (7 * (head - 1));
        head++;
    } while ((record[head - 1] & MORE) != 0 && head < HEAD_MAX && head < left);

    const size_t present = MIN(length, left - head);
    const size_t kept = MIN(present, (size_t)TEXT_MAX);
    memcpy(in->text, record + head, kept);
    in->text[kept] = '\0';
    in->type = record[0];

    const off_t target = in->type == RECORD_POINTER ? strtol(in->text, NULL, 10) & INT32_MAX : 0;
    in->next = target > 0 ? target : in->next + (off_t)(head + length);
    return true;
}

/* Read the beginning of the next line of the headers. After the last one, the text is "". */
static void read_header_line(struct reader *in) {
    bool is_within_line = in->type == RECORD_PART_OF_LINE;
    while (read_record(in) && in->type != RECORD_AFTER_MESSAGE) {
        if (in->type == RECORD_LINE || in->type == RECORD_PART_OF_LINE) {
            if (!is_within_line) {
                return;
            }
            is_within_line = in->type == RECORD_PART_OF_LINE;
        }
    }
    in->text[0] = '\0';
}

/* ---- the operator's hops ---- */

static const char *next_word(const char *list) {
    const char *plus = strchr(list, '+');
    return plus != NULL ? plus + 1 : NULL;
}

static bool lists_number(const char *list, const char *prefix, long number) {
    for (const char *word = list; word != NULL; word = next_word(word)) {
        const char *digits = after_prefix(word, prefix);
        if (digits != NULL && strtol(digits, NULL, 10) == number) {
            return true;
        }
    }
    return false;
}

static bool is_in_network(const char *address, const char *word) {
    const int family = strchr(address, ':') != NULL ? AF_INET6 : AF_INET;
    const size_t length = strcspn(word, "/+");
    unsigned char client[16] = {0}, network[16] = {0};
    char text[INET6_ADDRSTRLEN] = "";
    memcpy(text, word, MIN(length, sizeof text - 1));
    if (word[length] != '/' || inet_pton(family, address, client) != 1 ||
        inet_pton(family, text, network) != 1) {
        return false;
    }

    const unsigned long bits = strtoul(word + length + 1, NULL, 10);
    for (size_t i = 0; i < bits && i < 8 * sizeof client; i++) {
        if (((client[i / 8] ^ network[i / 8]) & (0x80 >> (i % 8))) != 0) {
            return false;
        }
    }
    return true;
}

static bool lists_address(const char *list, const char *address) {
    for (const char *word = list; word != NULL; word = next_word(word)) {
        if (is_in_network(address, word)) {
            return true;
        }
    }
    return false;
}

/* ---- the envelope ---- */

struct envelope {
    char login[SLOTSHARE_SENDER_MAX + 1], from[SLOTSHARE_SENDER_MAX + 1]; /* as senders */
    bool has_client; /* the message has come over the network */
    bool is_from_loopback;
    long port; /* the port on which it has come */
};

/* Find DOMAIN=USER in SRS0=HASH=TIME=DOMAIN=USER, or in SRS1=HASH=HOST==HASH=TIME=DOMAIN=USER.
 * The first separator can also be '+' or '-'. @return NULL: it is no such address */
static const char *find_original_in_srs(const char *address) {
    const bool is_first = strncasecmp(address, "SRS0", 4) == 0;
    if ((!is_first && strncasecmp(address, "SRS1", 4) != 0) || strspn(address + 4, "=+-") == 0) {
        return NULL;
    }

    const char *at = address + 4;
    for (int field = 0; field < (is_first ? 2 : 4) && at != NULL; field++) {
        at = at[1] != '\0' ? strchr(at + 2, '=') : NULL;
    }
    return at != NULL && strchr(at + 1, '=') != NULL ? at + 1 : NULL;
}

/* Anybody can write any envelope sender, so that gets a prefix, and cannot use up a login's count.
 * What follows a '+' or '=' differs for each message with VERP, so it is left out. */
static void name_envelope_sender(const char *address, char out[SLOTSHARE_SENDER_MAX + 1]) {
    enum { USER_MAX = 64, DOMAIN_MAX = 255 };
    const char *original = find_original_in_srs(address);
    const char *at = strrchr(address, '@');
    const char *user = address, *domain = at != NULL ? at + 1 : "";
    size_t domain_length = strlen(domain);
    if (original != NULL) {
        domain = original;
        domain_length = strcspn(original, "=");
        user = original + domain_length + 1;
    }

    char name[512] = "";
    const size_t fixed = strcspn(user, "+=@");
    if (address[0] != '\0') {
        (void)snprintf(name, sizeof name, "from:%.*s%s%.*s", (int)MIN(fixed, (size_t)USER_MAX),
                       user, at != NULL ? "@" : "", (int)MIN(domain_length, (size_t)DOMAIN_MAX),
                       domain);
    }
    sender_normalize(name, out);
}

static void read_attribute(char *text, struct envelope *out) {
    const char *name = strsep(&text, "=");
    if (text == NULL) {
        return;
    }

    if (strcmp(name, "sasl_username") == 0) {
        sender_normalize(text, out->login);
    } else if (strcmp(name, "log_client_address") == 0) {
        out->has_client = *text != '\0';
    } else if (strcmp(name, "client_address") == 0) {
        out->is_from_loopback = lists_address(LOOPBACK, text);
    } else if (strcmp(name, "server_port") == 0) {
        out->port = strtol(text, NULL, 10);
    }
}

/* Read up to the message's text. The recipients come last, and can be many, so they are skipped. */
static void read_envelope(struct reader *in, struct envelope *out) {
    off_t message = 0;
    while (read_record(in) && in->type != RECORD_MESSAGE) {
        if (in->type == RECORD_SIZES) {
            char *second = NULL;
            (void)strtol(in->text, &second, 10);
            message = strtol(second, NULL, 10) & INT32_MAX;
        } else if (in->type == RECORD_SENDER) {
            name_envelope_sender(in->text, out->from);
        } else if (in->type == RECORD_ATTRIBUTE) {
            read_attribute(in->text, out);
        } else if ((in->type == RECORD_RECIPIENT || in->type == RECORD_DELIVERED) && message > 0) {
            in->next = message;
            return;
        }
    }
}

/* ---- the Received headers ---- */

struct hop {
    enum {
        HOP_UNKNOWN,
        HOP_LOGIN,   /* smtpd(8), of a client that has logged in */
        HOP_CLIENT,  /* smtpd(8): "from HELO (NAME [ADDRESS])" */
        HOP_FILTER,  /* amavis: "from HELO ([ADDRESS])" */
        HOP_USER,    /* pickup(8): "by HOST (Postfix, from userid NUMBER)" */
        HOP_INTERNAL /* an alias, a .forward or a notice: "by HOST (Postfix)" */
    } kind;
    long user;
    char address[INET6_ADDRSTRLEN];
    char login[SLOTSHARE_SENDER_MAX + 1]; /* "": the header does not name it */
};

/* A client chooses its HELO, but Postfix replaces the spaces and parentheses in it. */
static void parse_first_line(const char *text, struct hop *out) {
    static const char before_user[] = ", from userid ";
    const char *comment = strchr(text, '(');
    if (comment == NULL || text[strlen(text) - 1] != ')') {
        return;
    }

    if (after_prefix(text, "by ") != NULL) {
        const char *user = strstr(comment, before_user);
        out->kind = user != NULL ? HOP_USER : HOP_INTERNAL;
        out->user = user != NULL ? strtol(user + strlen(before_user), NULL, 10) : -1;
        return;
    }

    const char *bracket = strchr(comment, '[');
    if (bracket != NULL && (bracket[-1] == ' ' || bracket[-1] == '(')) {
        const char *ipv6 = after_prefix(bracket, "[IPv6:");
        const char *address = ipv6 != NULL ? ipv6 : bracket + 1;
        const size_t length = strcspn(address, "]");
        if (length < sizeof out->address && strcmp(address + length, "])") == 0) {
            memcpy(out->address, address, length);
            out->kind = bracket[-1] == '(' ? HOP_FILTER : HOP_CLIENT;
        }
    }
}

/* The login counts whatever the first line is, because a long HELO can break that one. */
static void parse_further_line(char *text, struct hop *out) {
    const char *login = after_prefix(text, "\t(Authenticated sender: ");
    const char *with = after_prefix(text, "\tby ") != NULL ? strstr(text, " with ") : NULL;
    if (login != NULL && out->kind != HOP_LOGIN) {
        text[strlen(text) - 1] = '\0';
        sender_normalize(login, out->login);
        out->kind = HOP_LOGIN;
    } else if (with != NULL && (strstr(with, "SMTPA") != NULL || strstr(with, "SMTPSA") != NULL)) {
        out->kind = HOP_LOGIN; /* RFC 3848 */
    }
}

/* Read the next Received header, from the current line on. */
static struct hop read_hop(struct reader *in) {
    static const char name[] = "Received: ";
    struct hop hop = {.kind = HOP_UNKNOWN};
    while (in->text[0] != '\0' && after_prefix(in->text, name) == NULL) {
        read_header_line(in);
    }
    if (in->text[0] == '\0') {
        return hop;
    }

    parse_first_line(in->text + strlen(name), &hop);
    for (read_header_line(in); in->text[0] == '\t' || in->text[0] == ' '; read_header_line(in)) {
        parse_further_line(in->text, &hop);
    }
    return hop;
}

/*
 * Follow the operator's hops, and return the one at which the message has entered them.
 *
 * Local programs also connect over loopback, so only one such client is taken for the filter: that
 * on the filter's port. Where Postfix has queued the message anew, the port is no longer known.
 */
static struct hop find_entry(struct reader *in, const struct own_hops *own,
                             const struct envelope *envelope, struct hop hop) {
    const bool has_filter = own->trust != NULL && strstr(own->trust, "port:") != NULL;
    bool expects_filter =
        envelope->is_from_loopback && lists_number(own->trust, "port:", envelope->port);
    bool has_passed_hop = expects_filter;

    for (;; hop = read_hop(in)) {
        const bool is_client = hop.kind == HOP_CLIENT || hop.kind == HOP_FILTER;
        const bool is_loopback = is_client && lists_address(LOOPBACK, hop.address);
        if (hop.kind == HOP_INTERNAL || (hop.kind == HOP_USER && hop.user == own->mail_owner)) {
            expects_filter = has_filter;
        } else if ((hop.kind == HOP_USER && lists_number(own->trust, "uid:", hop.user)) ||
                   (is_client && lists_address(own->trust, hop.address)) ||
                   (is_loopback && (hop.kind == HOP_FILTER ? has_passed_hop : expects_filter))) {
            expects_filter = false;
            has_passed_hop = true;
        } else {
            break;
        }
    }

    /* If the header contradicts the envelope, header_checks has removed the real one. */
    const bool is_believed = has_passed_hop || (hop.kind == HOP_USER && !envelope->has_client);
    return is_believed ? hop : (struct hop){.kind = HOP_UNKNOWN};
}

/* In the maildrop queue, pickup(8) has not yet written the file's owner into a header. */
static struct hop read_first_hop(struct reader *in, const struct own_hops *own) {
    struct stat file;
    read_header_line(in);
    if (fstat(in->fd, &file) == 0 && file.st_uid != own->mail_owner) {
        return (struct hop){.kind = HOP_USER, .user = file.st_uid};
    }
    return read_hop(in);
}

void postfix_find_sender(int queue_file, const struct own_hops *own,
                         char sender[SLOTSHARE_SENDER_MAX + 1]) {
    struct reader in = {.fd = queue_file};
    struct envelope envelope = {.port = -1};
    read_envelope(&in, &envelope);
    if (envelope.login[0] != '\0') {
        memcpy(sender, envelope.login, sizeof envelope.login);
        return;
    }

    const struct hop entry = find_entry(&in, own, &envelope, read_first_hop(&in, own));
    if (entry.kind == HOP_USER) {
        (void)snprintf(sender, SLOTSHARE_SENDER_MAX + 1, "uid:%ld", entry.user);
    } else {
        memcpy(sender, entry.login[0] != '\0' ? entry.login : envelope.from, sizeof entry.login);
    }
}
