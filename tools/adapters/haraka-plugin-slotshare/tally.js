// SPDX-License-Identifier: MIT
'use strict';
/*
 * Name the sender of a message, and collect what becomes of its recipients, for the alarm about unknown ones
 * (shm/monitor/mail/sender_tally.h). The plugin passes this on once a second, so a message costs no request of its own.
 * No mail depends on it.
 */
const { createHash } = require('node:crypto');

const PENDING_MAX = 20000; // requests that wait for the service; further ones are dropped
const REPLY_MAX = 400;     // characters, so that a request fits into a line
const LASTS_MS = 45 * 60000; // SENDER_TALLY_LASTS_S
const SRS = /^srs[01][=+-]/i;

/** @typedef {{ user?: string, host?: string }} Address */
/** @typedef {{ slotshare_login?: string, slotshare_aliased?: string[] }} Notes */
/** @typedef {{ mail_from?: Address, notes: Notes, queue_time?: number }} Mail  A transaction, or the `todo` of a queued message. */
/** @typedef {'accepted' | 'deferred' | 'tried' | 'held_no_domain' | 'no_domain' | 'rejected'} Fate */
/** @typedef {{ sender: string, words: string, recipients: number }} Count */

/** @type {Map<string, Count>} */
const pending = new Map();
/** @type {WeakMap<object, Set<string>>} for each transaction, the recipients that its client has named */
const named = new WeakMap();
/** @type {WeakMap<object, number>} for each queued message, when it was last noted as tried */
const triedAt = new WeakMap();

/** @param {Address} address */
const textOf = ({ user, host }) => `${user}@${host}`.toLowerCase();

/** Return the login, else the envelope sender without the part that VERP and SRS vary. Bounces have none.
 * @param {string | undefined} login @param {Address | undefined} from @returns {string | undefined} */
function senderOf(login, from) {
    return login || (from?.host ? `from:${`${from.user}`.replace(/[+=].*/s, '').slice(0, 64)}@${from.host}` : undefined);
}

/** Call this before any plugin can rewrite the recipient. @param {object} transaction @param {Address} recipient */
function noteNamedRecipient(transaction, recipient) {
    named.set(transaction, (named.get(transaction) ?? new Set()).add(textOf(recipient)));
}

/** Record the recipients that an alias has put in, in the notes, which go into the queue file.
 * @param {Mail & { rcpt_to: Address[] }} transaction */
function noteAliases(transaction) {
    const aliased = transaction.rcpt_to.map(textOf).filter((address) => named.get(transaction)?.has(address) === false);
    if (aliased.length) transaction.notes.slotshare_aliased = aliased;
}

/** A login can write any envelope sender, so SRS does not excuse it. @param {Mail} mail @param {Address} recipient */
function isForwarded({ mail_from: from, notes }, recipient) {
    return (!notes.slotshare_login && SRS.test(from?.user ?? '')) || Boolean(notes.slotshare_aliased?.includes(textOf(recipient)));
}

/** Return what the service needs to judge a recipient that was not accepted.
 * @param {Mail} mail @param {Fate} fate @param {Address} recipient @param {string} reply */
function detailsOf(mail, fate, recipient, reply) {
    const words = [`queued=${Math.max(Math.floor((Date.now() - (mail.queue_time ?? Date.now())) / 1000), 0)}`];
    if (isForwarded(mail, recipient)) words.push('automatic');
    if (fate !== 'deferred' && fate !== 'tried') words.push(`recipient=${createHash('sha256').update(textOf(recipient)).digest('hex')}`);
    if (reply) words.push(`reply=${reply.replace(/\s+/g, ' ').slice(0, REPLY_MAX)}`);
    return words.join(' ');
}

/** @param {Mail} mail @param {Fate} fate @param {Address[]} recipients @param {string} reply  of a receiver that has rejected them */
function note(mail, fate, recipients, reply = '') {
    const sender = senderOf(mail.notes.slotshare_login, mail.mail_from);
    if (!sender) return;

    for (const recipient of recipients) {
        const words = fate === 'accepted' ? 'fate=accepted' : `fate=${fate} ${detailsOf(mail, fate, recipient, reply)}`;
        const key = `${words}\n${sender}`;
        const count = pending.get(key);
        if (count) count.recipients++;
        else if (pending.size < PENDING_MAX) pending.set(key, { sender, words, recipients: 1 });
    }
}

/** @param {{ todo: Mail & { rcpt_to: Address[] } }} hmail */
function noteAttempt(hmail) {
    if (Date.now() - (triedAt.get(hmail) ?? 0) < LASTS_MS) return;
    triedAt.set(hmail, Date.now());
    note(hmail.todo, 'tried', hmail.todo.rcpt_to);
}

/** The recipients of `rest` were noted as tried when they were still in `hmail`. @param {object} hmail @param {object} rest */
function noteSplit(hmail, rest) {
    triedAt.set(rest, triedAt.get(hmail) ?? 0);
}

/** Follow the SMTP client of smtp_forward or smtp_proxy. No hook sees the replies to it.
 * @param {import('node:events').EventEmitter & { command: string }} client @param {Mail} mail */
function followForward(client, mail) {
    /** @type {Address} */
    let offered = {};
    /** @type {Address[]} */
    const accepted = [];

    client.on('client_protocol', (line) => {
        const match = /^RCPT TO:<(.*)@(.*)>/.exec(line);
        if (match) offered = { user: match[1], host: match[2] };
    });
    client.on('rcpt', () => accepted.push(offered));
    client.on('rset', () => accepted.splice(0)); // smtp_forward can try the recipients before it sends
    client.on('dot', () => note(mail, 'accepted', accepted.splice(0)));
    client.on('bad_code', (code, text) => {
        const recipients = client.command === 'rcpt' ? [offered] : accepted.splice(0);
        if (`${code}`.startsWith('5')) note(mail, 'rejected', recipients, `${code} ${text}`);
        else note(mail, 'deferred', recipients);
    });
}

/** Return all that was noted since the last call. `words` must be the end of its request. @returns {Count[]} */
function take() {
    const counts = [...pending.values()];
    pending.clear();
    return counts;
}

module.exports = { senderOf, noteNamedRecipient, noteAliases, note, noteAttempt, noteSplit, followForward, take };
