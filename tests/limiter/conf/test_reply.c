/* SPDX-License-Identifier: MIT */
/* What receivers' replies mean. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "conf/backoff/classify_reply.h"
#include "tests/limiter/conf/support.h"

struct row {
    const char *reply;
    enum reply_meaning meaning;
};

static void expect(const struct ruleset *rules, const struct row *rows, size_t count) {
    for (size_t i = 0; i < count; i++) {
        const enum reply_meaning found = reply_classify(rules, rows[i].reply, NULL);
        if (found != rows[i].meaning) {
            fail_msg("%s: %d, not %d", rows[i].reply, (int)found, (int)rows[i].meaning);
        }
    }
}
#define EXPECT(rules, rows) expect(rules, rows, sizeof(rows) / sizeof *(rows))

TEST(built_in) {
    static const struct row rows[] = {
        {"421 4.7.0 Too many concurrent connections", REPLY_TOO_MANY},
        {"421 4.3.2 The maximum number of concurrent connections per source has exceeded a limit",
         REPLY_TOO_MANY},
        {"421-mx.example.net\r\n421 Too many sessions\r\n", REPLY_TOO_MANY},
        {"451 4.7.652 The mail server has exceeded the maximum number of connections. (S3115)",
         REPLY_TOO_MANY},
        {"421 mx ME Trop de connexions. Too many connections, slow down. OFR005_104 [104]",
         REPLY_TOO_MANY},
        {"421 \x01\xff\x80 TOO MANY SESSIONS", REPLY_TOO_MANY},
        {"452 4.3.2 Connection rate limit exceeded", REPLY_TOO_FAST},
        {"550 Not here: daily@example.com", REPLY_UNKNOWN},
        {"550 SPF check failed for hourlyjobs.example", REPLY_UNKNOWN},
        {"554 Rejected, see https://example.com/rate-limits", REPLY_UNKNOWN},
        {"421 mx.inbox.example Rate limit exceeded", REPLY_TOO_FAST},
        {"451 4.3.0 SQLSTATE[HY000] [1040] Too many connections", REPLY_IGNORED},
        {"554 Maximum number of concurrent connections exceeded", REPLY_TOO_MANY},
        {"421 4.7.0 [TSS04] Messages temporarily deferred", REPLY_TOO_FAST},
        {"550 Domain frequency limited", REPLY_TOO_FAST},
        {"550 5.4.6 mail rate exceeded limit", REPLY_TOO_FAST},
        {"554 5.7.1 Message rate has been exceeded", REPLY_TOO_FAST},
        {"550 5.7.1 Spam rate exceeded limit", REPLY_UNKNOWN},
        {"454 4.7.0 Too many sign-in attempts, try later", REPLY_TOO_FAST},
        {"454 4.7.0 Too many failed login attempts", REPLY_IGNORED},
        {"550 You are above your relay quota of 250", REPLY_TOO_FAST},
        {"550 Outgoing mail limit reached for this account", REPLY_TOO_FAST},
        {"552 Outgoing message size limit reached", REPLY_IGNORED},
        {"451 4.2.0 Your address is under a ratelimit", REPLY_TOO_FAST},
        {"451 4.2.0 This mailbox is under a ratelimit", REPLY_IGNORED},
        {"421 4.7.28 Too many copies with one Message-ID", REPLY_IGNORED},
        {"421 Maximum number of simultaneous SMTP sessions reached", REPLY_TOO_MANY},
        {"421 You sent more than the number of messages allowed per hour", REPLY_TOO_FAST},
        {"451 Sender rate overlimit - 12.3 / 1h", REPLY_TOO_FAST},
        {"451 Number of sent emails has exceeded a limit", REPLY_TOO_FAST},
        {"450 4.7.1 Too many rcpt per IP; try later", REPLY_TOO_FAST},
        {"450 4.7.1 max 5 recip/hour", REPLY_TOO_FAST},
        {"450 4.7.1 only 5 recipients per 5 minutes allowed", REPLY_TOO_FAST},
        {"450 4.7.1 Policy rejection; Message count exceeded", REPLY_TOO_FAST},
        {"550 5.7.1 <a@b.example>: Sender address rejected: rate limit exceeded", REPLY_IGNORED},
        {"552 5.2.2 Policy rejection: quota exceeded", REPLY_IGNORED},
        {"554 5.7.1 <a@b.example>: Sender address rejected: quota exceeded", REPLY_IGNORED},
        {"450 4.7.230 Exchange server version is out-of-date; connection throttled", REPLY_IGNORED},
        {"451 Connection limited: Sender rate 120.5 / 1h", REPLY_TOO_FAST},
        {"451-The server has reached its limit for processing requests from your host.\r\n451 "
         "later",
         REPLY_TOO_FAST},
        {"421 #4.4.5 Too many TLS sessions at this time", REPLY_TOO_MANY},
        {"421 Throttling failure: too many open connections", REPLY_TOO_MANY},
        {"421 Throttled: too many open connection for this account", REPLY_TOO_MANY},
        {"421 Too many active session", REPLY_TOO_MANY},
        {"421 Too many messages in this connection", REPLY_IGNORED},
        {"421 Session limit reached", REPLY_TOO_MANY},
        {"554 5.7.1 Too many connections", REPLY_TOO_MANY},
        {"421 Only 5 connections per host", REPLY_TOO_MANY},
        {"421 Te veel verbindingen", REPLY_TOO_MANY},
        {"421 Слишком много соединений", REPLY_TOO_MANY},
        {"451 4.3.2 Too many concurrent scans", REPLY_UNKNOWN},
        /* a policy at RCPT TO, which is not about the recipient */
        {"450 4.7.1 <a@b.example>: Recipient address rejected: rate limit exceeded",
         REPLY_TOO_FAST},
        {"450 4.7.1 The recipient has exceeded a rate limit", REPLY_IGNORED},
        {"450 Too many new recipients today", REPLY_TOO_FAST},
        {"451 Hourly cap reached", REPLY_TOO_FAST},
        {"450 4.2.1 You sent too much in the last 5 minutes", REPLY_TOO_FAST},
        {"450-mailbox unavailable\r\n450 Send limit reached", REPLY_TOO_FAST},
        {"451 Limite diario de envios", REPLY_TOO_FAST},
        {"421 Zu viele E-Mails", REPLY_TOO_FAST},
        {"450 4.7.1 The mailbox is over its sending limit", REPLY_TOO_FAST},
        {"450 4.2.1 <a@b.example>: Sender address rejected: sending too many", REPLY_TOO_FAST},
        {"450 4.7.1 max 20 recipients 60 seconds", REPLY_TOO_FAST},
        {"452 4.5.3 Too many recipients. See Google's sending limits", REPLY_IGNORED},
        {"452 No more recipients for today", REPLY_TOO_FAST},
        {"450 Max 5 connections in 10 seconds", REPLY_TOO_FAST},
        {"421 Too many connections from 192.0.2.1 in the last minute", REPLY_TOO_FAST},
        {"421 Only 5 connections within an hour", REPLY_TOO_FAST},
        {"450 4.7.1 max 5 connections 10 seconds", REPLY_TOO_FAST},
        {"451 4.7.1 The rate of unknown users is too high", REPLY_UNKNOWN},
        {"421 Connections in this state are not accepted", REPLY_UNKNOWN},
        /* a time to wait is not a rate */
        {"421 Too many connections, come back in 30 seconds", REPLY_TOO_MANY},
        {"421 You have 12 open connections", REPLY_TOO_MANY},
        {"421 Only 5 connections are allowed at a time", REPLY_TOO_MANY},
        {"421 Too many connection attempts", REPLY_TOO_FAST},
        {"451 The frequency of your mail is too high", REPLY_TOO_FAST},
        {"451 Too many identical messages", REPLY_TOO_FAST},
        {"550 Over the outbound thread limit", REPLY_TOO_MANY},
        {"421 The mail server is over the rate limit allowed on this connection", REPLY_TOO_FAST},
        {"450 Rate limiting is now unavailable", REPLY_IGNORED},
        {"450 4.7.1 Too many new aliases", REPLY_UNKNOWN},
        {"451 4.7.500 Server busy. Please try again later from [192.0.2.1]. (S77719)",
         REPLY_TOO_FAST},
        {"421 4.4.5 Server busy, try again later.", REPLY_UNKNOWN},
        {"421 Too many clients", REPLY_TOO_MANY},
        /* a limit without a name, by a policy */
        {"450 4.7.1 <a@b.example>: Recipient address rejected: limit 20, try later",
         REPLY_TOO_FAST},
        {"451 4.3.0 The limit is reached", REPLY_UNKNOWN},
        {"450 4.7.1 Message size over the limit", REPLY_IGNORED},
        {"450 4.7.1 All recipients greylisted, try again in a short time", REPLY_IGNORED},
        {"450 4.7.1 The spam rate is over the limit", REPLY_IGNORED},
        /* for good, but of a rate */
        {"550 5.7.1 Only 20 messages per minute", REPLY_TOO_FAST},
        {"550 Only 20 messages per 1h", REPLY_TOO_FAST},
        {"550 You exceeded 20 messages in 5 minutes", REPLY_TOO_FAST},
        {"550 You have sent too many emails", REPLY_TOO_FAST},
        {"554 The limit of outgoing messages was exceeded", REPLY_TOO_FAST},
        {"550 Zu viele Empfänger, nur 20 je Stunde", REPLY_TOO_FAST},
        {"550 Too many failures per hour", REPLY_IGNORED},
        {"550 5.2.1 The recipient's limit per hour is reached", REPLY_IGNORED},
        {"452 Number of recipients has exceeded a limit", REPLY_IGNORED},
        /* "rate" is a word */
        {"451 4.3.0 The width exceeds the corporate maximum", REPLY_UNKNOWN},
        {"451 could not generate a reply: time exceeded", REPLY_UNKNOWN},
        /* the last line of a reply */
        {"421 4.7.28 review our guidelines.", REPLY_TOO_FAST},
        /* one line of a log, with the codes of each line of the reply */
        {"421-4.7.0 an unusual 421-4.7.0 rate of mail. It was temporarily 421 4.7.0 rate limited",
         REPLY_TOO_FAST},
        /* one recipient, one message, one connection */
        {"550 5.5.0 Invalid recipient. OFR_416 [416]", REPLY_UNKNOWN},
        {"452 4.1.1 <a@b.example> too many recent messages", REPLY_IGNORED},
        {"450 4.2.1 The user is receiving mail at a rate that exceeds a limit", REPLY_IGNORED},
        {"421 4.7.27 Your email has been rate limited because SPF did not pass", REPLY_IGNORED},
        {"450 Too many messages to this address", REPLY_IGNORED},
        {"450 Too many messages to a@b.example", REPLY_IGNORED},
        {"450 Too many messages for <a@b.example>", REPLY_IGNORED},
        {"450 4.7.1 The user is receiving mail too quickly", REPLY_IGNORED},
        {"450 4.7.1 <a@b.example>: unverified address: host mx said: 421 Too many connections",
         REPLY_IGNORED},
        {"421 Too many messages for this session", REPLY_IGNORED},
        {"554 Too many messages in one connection", REPLY_IGNORED},
        {"421 Too many errors, closing connection", REPLY_IGNORED},
        {"421 Too many auth failures, slow down", REPLY_IGNORED},
        {"450 4.7.1 Too many unknown users, slow down", REPLY_IGNORED},
        {"421 Too many bad recipients per hour", REPLY_IGNORED},
        {"421 4.7.0 The limit is reached, please open a new connection", REPLY_IGNORED},
        {"452 Too many email addresses", REPLY_UNKNOWN},
        {"421 Too many messages, closing connection", REPLY_TOO_FAST},
        /* a busy receiver */
        {"452 Too many messages in the queue", REPLY_IGNORED},
        {"451 Too many emails are being checked", REPLY_IGNORED},
        {"421 Too many connections are being checked", REPLY_TOO_MANY},
        {"452 4.7.28 The session exceeded its transfer quota", REPLY_IGNORED},
        {"452 4.2.2 The user is over quota", REPLY_IGNORED},
        {"552 5.2.2 too many messages in this mailbox", REPLY_IGNORED},
        /* the sender */
        {"550 5.7.1 Client host [192.0.2.1] blocked using a list", REPLY_BLOCKED},
        {"550 messages from [192.0.2.1] weren't sent, because it is on our block list (S3150)",
         REPLY_BLOCKED},
        {"554 This IP was blocked: it sent too many messages", REPLY_BLOCKED},
        {"550 Ip frequency limited [a1= Blocked IP 192.0.2.1]", REPLY_TOO_FAST},
        {"421 mx.example refused, AUP#In-1340", REPLY_TOO_MANY},
        {"421 mx.example refused, AUP#In-1450", REPLY_TOO_FAST},
        {"450 4.2.0 <a@b.example>: greylisted", REPLY_IGNORED},
        {"451 4.3.0 Temporary error", REPLY_UNKNOWN},
        {"250 too many concurrent connections", REPLY_UNKNOWN},
        {"too many concurrent connections", REPLY_UNKNOWN},
        {"421", REPLY_UNKNOWN},
        {"4", REPLY_UNKNOWN},
        {"", REPLY_UNKNOWN},
    };
    EXPECT(NULL, rows);
}

/* These are made up: each has the words of a limit, and is about one recipient. */
TEST(one_recipient_lowers_nothing) {
    static const char *const replies[] = {
        "550 5.2.121 Recipient's per hour message receive limit from specific sender exceeded",
        "550 5.2.122 Recipient's per hour message receive limit exceeded",
        "450 4.2.1 The recipient has reached the daily limit of messages",
        "450 4.7.1 This recipient has exceeded the hourly limit",
        "452 4.2.2 Daily quota of this mailbox exceeded",
        "452 Mailbox has reached its daily quota",
        "451 Hourly receiving limit reached for this account",
        "450 4.7.1 User has received its maximum of messages for today",
        "450 4.7.1 Too many messages to a@b.example this hour",
        "451 Too many messages for <a@b.example> today",
        "450 4.7.1 Rate limit per recipient exceeded",
        "450 4.7.1 Per-recipient rate limit exceeded",
        "451 4.7.1 Rate limit for this mailbox exceeded: 100 per hour",
        "450 4.2.1 The user is receiving mail at an unusual rate",
        "450 4.7.1 <a@b.example>: Recipient address rejected: user is receiving too many messages",
        "450 4.7.1 <a@b.example>: Recipient is receiving messages too fast",
        "451 Too many connections to this mailbox",
        "452 4.2.1 Mailbox busy: too many concurrent connections",
        "450 4.7.1 Too many emails to this user, slow down",
        "450 4.7.1 Too much mail for a@b.example",
        "451 Ratelimit \"to\" exceeded",
        "451 4.7.1 Ratelimit \"to_ip\" exceeded",
        "451 4.7.1 Ratelimit \"to_ip_from\" exceeded",
        "451 4.7.1 Ratelimit \"bounce_to_ip\" exceeded",
        "450 Recipient mailbox rate limited, daily maximum reached",
        "550 Recipient exceeds the frequency limit of incoming mail",
        "550 The recipient has exceeded the receiving frequency limit",
        "451 4.7.1 Recipient throttled, try again later",
        "451 Destination address is rate limited",
        "450 4.7.1 Empfaenger hat zu viele Nachrichten erhalten",
        "450 Trop de messages pour ce destinataire",
        "450 Demasiados mensajes para este destinatario",
        "452 4.2.2 Mailbox quota exceeded for today",
        "450 User cannot receive more than 100 messages per hour",
    };
    for (size_t i = 0; i < sizeof replies / sizeof *replies; i++) {
        expect(NULL, &(struct row){replies[i], REPLY_IGNORED}, 1);
    }
}

TEST(a_senders_domain_slows_nobody_else) {
    static const struct row rows[] = {
        {"421-4.7.28 An unusual rate of mail from your DKIM\r\n421 4.7.28 domain [a.example 15]",
         REPLY_IGNORED},
        {"421 4.7.28 An unusual rate of mail from your SPF domain. It was rate limited.",
         REPLY_IGNORED},
        {"421 4.7.28 An unusual rate of mail containing one of your URL domains", REPLY_IGNORED},
        {"451 4.2.0 Throttled - https://postmaster.comcast.net/smtp-error-codes.php#RL000010",
         REPLY_IGNORED},
        {"451 Rate limit for DKIM signer a.example exceeded", REPLY_IGNORED},
        {"421 4.7.0 Suspicious due to the very low reputation of the sending domain",
         REPLY_IGNORED},
        {"450 4.7.1 Sender address [a@b.example] blocked using dbl.spamhaus.org", REPLY_IGNORED},
        {"421 4.7.28 An unusual rate of mail from your IP Netblock", REPLY_TOO_FAST},
    };
    EXPECT(NULL, rows);
}

TEST(repeated_addresses_are_not_words) {
    static const struct row rows[] = {
        {"550 <rl000001@a.example>: no", REPLY_UNKNOWN},
        {"550 rl000001@a.example... no", REPLY_UNKNOWN},
        {"550-a=hl:ifc=b@a.example: no", REPLY_UNKNOWN},
        {"550 <a@spamhaus.example>: no", REPLY_UNKNOWN},
        {"550 <too many connections x@a.example>: no", REPLY_UNKNOWN},
        {"550 <too many connections @ x@a.example>: no", REPLY_UNKNOWN},
        {"550 \"too many connections \\\" x\"@a.example: no", REPLY_UNKNOWN},
        {"550 <\"too many connections < x\"@a.example>: no", REPLY_UNKNOWN},
        {"550 No mail of rl000001.example", REPLY_UNKNOWN},
        {"550 @", REPLY_UNKNOWN},
        {"550 <a> too many connections <b@a.example>: User unknown", REPLY_IGNORED},
        {"450 <this recipient@a.example>: rate limit exceeded", REPLY_TOO_FAST},
        {"450 <mx> rate limit exceeded, ask <a@b.example>", REPLY_TOO_FAST},
    };
    EXPECT(NULL, rows);
}

TEST(limits_of_an_account) {
    static const struct row rows[] = {
        {"550 You (ann) have reached your message limit", REPLY_TOO_FAST},
        {"450 Your account reached its email quota limit", REPLY_TOO_FAST},
        {"554 You've used all of your allowance", REPLY_TOO_FAST},
        {"554 Email limit reached", REPLY_TOO_FAST},
        {"550 Trial accounts are limited to 100 recipients", REPLY_TOO_FAST},
        {"550 Not enough credits", REPLY_TOO_FAST},
        {"451 Authentication failed: Maximum credits exceeded", REPLY_TOO_FAST},
        {"550 Account has exceeded its sending threshold", REPLY_TOO_FAST},
        {"550 At most 500 recipients in 24 hours", REPLY_TOO_FAST},
        {"450 4.7.1 message count quota exceeded", REPLY_TOO_FAST},
        {"552 Your message exceeds the size limit of your plan", REPLY_IGNORED},
        {"552 Message header limit exceeded", REPLY_IGNORED},
        {"554 Mail hop limit reached", REPLY_IGNORED},
        {"552 5.2.2 Mail quota exceeded", REPLY_IGNORED},
        {"552 The user you are trying to reach is over quota", REPLY_IGNORED},
        {"550 You have exceeded the limit of recipients in one message", REPLY_IGNORED},
        {"550 You have exceeded the limit for this recipient", REPLY_IGNORED},
    };
    EXPECT(NULL, rows);
}

TEST(blocks) {
    static const struct row rows[] = {
        {"554 Sorry, we do not accept connections from your IP", REPLY_BLOCKED},
        {"554 You are not allowed to connect", REPLY_BLOCKED},
        {"554 Too much spam from this IP", REPLY_BLOCKED},
        {"550 Your server is banned", REPLY_BLOCKED},
        {"550 Connections from 192.0.2.1 are not allowed", REPLY_BLOCKED},
        {"421 Your reverse DNS entry does not resolve", REPLY_BLOCKED},
        {"450 Your IP is rejected for now: greylisted", REPLY_IGNORED},
        {"554 5.7.1 Relay access denied", REPLY_UNKNOWN},
        {"550 This message was blocked", REPLY_UNKNOWN},
    };
    EXPECT(NULL, rows);
}

TEST(an_operators_lists_and_addresses) {
    static const struct row rows[] = {
        {"450 red light", REPLY_TOO_FAST},          {"450 dark amber traffic lamp", REPLY_TOO_FAST},
        {"450 green light", REPLY_UNKNOWN},         {"450 <red-light@a.example>", REPLY_UNKNOWN},
        {"550 Ask abuse@a.example", REPLY_BLOCKED}, {"550 Ask help@a.example", REPLY_UNKNOWN},
    };
    const struct ruleset rules = support_rules(
        "[defaults]\ntoo_fast = {red||dark amber} * {light|lamp}\nblocked = ask abuse@a.example\n");
    EXPECT(&rules, rows);
}

/* An operator's line wins, also over the operator's earlier lines. */
TEST(of_the_operator) {
    static const struct row rows[] = {
        {"554 Come back later, Please", REPLY_TOO_MANY},
        {"450 Come back later, please", REPLY_UNKNOWN},
        {"450 we are BUSY; too many sessions", REPLY_TOO_FAST},
        {"421 4.7.0 [TSS04] deferred", REPLY_IGNORED},
        {"421 no, thanks", REPLY_BLOCKED},
        {"421 no way", REPLY_TOO_MANY},
        {"451 4.7.9 later", REPLY_TOO_FAST},
        {"451 4.8.9 later", REPLY_UNKNOWN},
        {"451 4.5.99 later", REPLY_TOO_MANY},
        {"451 one, two, three", REPLY_TOO_MANY},
        {"451 one; three", REPLY_UNKNOWN},
        {"451 one, twothree", REPLY_UNKNOWN},
        {"451 everyone, three", REPLY_TOO_MANY},
        /* the text as it is, also where it begins with codes */
        {"451 see 4.7.9 there", REPLY_TOO_FAST},
        {"421 Too many sessions", REPLY_TOO_MANY},
        {"450 4.1234.56 odd", REPLY_TOO_MANY}, /* shorter than its line */
    };
    struct reply_rule rule;
    const struct ruleset rules = support_rules(
        "[defaults]\ntoo_many = 554 come back later\ntoo_fast = We are busy\nignored = [TSS04]\n"
        "too_many = 421 no\nblocked = no, thanks\ntoo_fast = 4.7.9\ntoo_many = 4xx 4.5.x later\n"
        "too_many = one * three\ntoo_many = 4xx 4.x.xxxxx odd\n");
    assert_true(ruleset_check(&rules));
    EXPECT(&rules, rows);
    assert_int_equal(reply_classify(&rules, "554 come back later", &rule), REPLY_TOO_MANY);
    assert_null(rule.source);
    assert_int_equal(rule.length, strlen("554come back later"));
    assert_int_equal(reply_classify(&rules, "421 too many sessions", &rule), REPLY_TOO_MANY);
    assert_non_null(rule.source);
}

/* Workers of the previous release read the same text from the segment. */
TEST(lines_in_the_segment) {
    struct conf *conf = support_conf(
        "[defaults]\ntoo_many = 421 A b\ntoo_fast = c\nignored = 421 d\nblocked = e\n");
    assert_string_equal(conf->replies, "b!!!e\ni!!!421 d\nf   c\nm421a b\n");
}

TEST(long_replies) {
    static const char words[] = "too many session";
    char reply[2 * REPLY_READ + 1];
    memset(reply, '\xfe', sizeof reply);
    memcpy(reply, "421 ", 4);
    reply[sizeof reply - 1] = '\0';
    char *last = reply + REPLY_READ - (sizeof words - 1);
    memcpy(last, words, sizeof words - 1);
    assert_int_equal(reply_classify(NULL, reply, NULL), REPLY_TOO_MANY);
    memmove(last + 1, last, sizeof words - 1);
    *last = ' ';
    assert_int_equal(reply_classify(NULL, reply, NULL), REPLY_UNKNOWN);
}

/* Each built-in line can be the one that counts, so none is without use. */
TEST(each_line_counts) {
    struct reply_rule rule;
    for (size_t i = 0; reply_get_built_in_rule(i, &rule) != REPLY_UNKNOWN; i++) {
        const enum reply_meaning meaning = reply_get_built_in_rule(i, &rule);
        char reply[200] = "421 ";
        const char *words = rule.text;
        if (strncmp(words + 1, "xx ", 3) == 0) {
            reply[0] = words[0];
            words += 4;
        }
        size_t length = 4;
        for (; *words != '\0' && length < sizeof reply - 1; words++) {
            words += *words == '|' ? strcspn(words, "}") : 0; /* the first of a list */
            if (*words == '{' || *words == '}') {
                continue;
            }
            const bool number = *words == 'x' && words[1] == '.';
            reply[length++] = (char)(number ? '4' : *words == '*' ? '-' : *words);
        }
        reply[length] = '\0';
        if (reply[length - 1] == 'x' && reply[length - 2] == '.') {
            reply[length - 1] = '1';
        }
        expect(NULL, &(struct row){reply, meaning}, 1);
    }
}
