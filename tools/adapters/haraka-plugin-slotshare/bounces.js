// SPDX-License-Identifier: MIT
'use strict';
/*
 * Let a message bounce only when its sender's limits have counted its recipients, and no pause holds the sender. A bounce takes
 * the message's headers to an address that the sender has chosen, and one for a dead domain needs no connection.
 *
 * A bounce is *held* by not answering Haraka's hook. Its queue file stays, so it is tried again after a restart. Like parked mail,
 * it leaves the delivery queue, has a timer in the temp_fail_queue, and does not age. The held bounces of one sender form a *line*,
 * of which only the first asks the service.
 */
const fs = require('node:fs');
const tally = require('./tally');

const POLL_MIN_MS = 100;  // after a line has moved, because a bridge grants a quota in steps
const POLL_MS = 1000;
const POLLS_PER_S = 200;  // of all lines
const TIMER_MS = 60000;   // of the timer in the temp_fail_queue, which only renews itself
const ENDING_MS = 1000;   // how long a line waits until Haraka has queued one notice
const NO_DOMAIN = ['5.1.2', '5.1.10']; // Haraka's status for an unknown domain, and for a null MX

/** @typedef {import('./tally').Address & { dsn_status?: string, dsn_smtp_code?: string, dsn_smtp_extc?: string,
 *            dsn_smtp_response?: string }} Recipient */
/** @typedef {{ path: string, filename: string, todo: import('./tally').Mail, next_cb: () => void }} Message */
/** @typedef {{ binding: string, sender: string, domain: string, host?: string, recipients: number }} Names */
/** @typedef {{ hmail: Message, next: () => void, to: Names, recipients: Recipient[], debt: import('./offer').Debt,
 *              cause: 'reply' | 'routing' | 'expiry' | 'local', wasPaused?: boolean, line?: Line, timer?: Timer }} Bounce
 * next: the hook's. cause: 'local' is any failure with LMTP, which no limit counts. */
/** @typedef {{ key: string, to: Names, messages: Bounce[] }} Line */
/** @typedef {{ cancel: () => void }} Timer */
/** @typedef {{ sender: string }} Refusal  sender: the name under which the bounce waits */
/** @typedef {object} Plugin
 * @property {(to: Names, from: import('./tally').Address | undefined, debt: import('./offer').Debt)
 *            => Promise<{ counted: number, pausedAs?: string } | undefined>} count  undefined: the service cannot say
 * @property {{ queue: Timer[], add: (id: string, ms: number, due: () => void) => Timer }} timers  the temp_fail_queue
 * @property {(hmail: Message) => void} tryAgain  load the file as a new message
 * @property {(line: Line) => void} onChange */

/** @param {number} ms */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms).unref());

/** @param {Bounce} bounce */
const hasNoDomain = ({ cause, recipients }) => cause === 'routing' && NO_DOMAIN.includes(recipients[0].dsn_status ?? '');

/** The retries of this message have run out while its sender was paused. It gets one more, instead of the bounce. @param {Bounce} bounce */
const getsAnotherTry = ({ cause, wasPaused }) => cause === 'expiry' && wasPaused;

/** @param {Bounce} bounce */
function addToTally(bounce) {
    const { hmail: { todo }, cause, recipients } = bounce;
    for (const recipient of cause === 'local' ? [] : recipients) {
        const reply = cause === 'reply' ? [recipient.dsn_smtp_code, recipient.dsn_smtp_extc, recipient.dsn_smtp_response] : [];
        tally.note(todo, hasNoDomain(bounce) ? 'no_domain' : 'rejected', [recipient], reply.filter(Boolean).join(' '));
    }
}

class Bounces {
    /** @param {Plugin} plugin */
    constructor(plugin) {
        this.plugin = plugin;
        /** @type {Map<string, Line>} */
        this.lines = new Map();
        /** @type {Set<string>} the queue files of the held bounces */
        this.paths = new Set();
    }

    /** Let Haraka go on with a bounce, now or later. @param {Bounce} bounce */
    async admit(bounce) {
        const { hmail } = bounce;
        const isRepeated = () => this.paths.has(hmail.path); // a flush has loaded the file once more
        const refusal = isRepeated() ? bounce.to : await this.ask(bounce);
        if (!refusal) {
            addToTally(bounce);
            return bounce.next();
        }

        hmail.next_cb();
        hmail.next_cb = () => {};
        if (isRepeated()) return;
        if (hasNoDomain(bounce) && !bounce.wasPaused) tally.note(hmail.todo, 'held_no_domain', bounce.recipients);
        this.hold(bounce, refusal);
    }

    /** Count what is due, as far as there is room. @param {Bounce} bounce @returns {Promise<Refusal | undefined>} */
    async ask(bounce) {
        const { hmail, to, debt } = bounce;
        const due = bounce.cause === 'local' || getsAnotherTry(bounce) ? 0 : debt.due;
        const answer = await this.plugin.count(to, hmail.todo.mail_from, { ...debt, due });
        if (!answer) return { sender: to.sender };
        if (answer.pausedAs) {
            bounce.wasPaused = true;
            return { sender: answer.pausedAs };
        }

        debt.due -= answer.counted;
        debt.isFurther ||= answer.counted > 0;
        return answer.counted < due ? { sender: to.sender } : undefined;
    }

    /** @param {Bounce} bounce @param {Refusal} refusal */
    hold(bounce, { sender }) {
        const key = `bounces ${bounce.to.binding} ${sender}`;
        const line = this.lines.get(key) ?? { key, to: { ...bounce.to, sender }, messages: [] };
        line.messages.push(bounce);
        bounce.line = line;
        this.paths.add(bounce.hmail.path);
        this.showToHaraka(bounce);
        this.plugin.onChange(line);

        if (this.lines.has(key)) return;
        this.lines.set(key, line);
        this.serve(line);
    }

    /** Give a bounce a timer, so that Haraka's queue commands count and discard it. @param {Bounce} bounce */
    showToHaraka(bounce) {
        const { line } = bounce;
        /* A flush runs timers until none is left, so the new one must come later. */
        const renew = () => setImmediate(() => bounce.line === line && this.showToHaraka(bounce));
        const timer = bounce.timer = this.plugin.timers.add(bounce.hmail.filename, TIMER_MS, renew);
        const { cancel } = timer;
        timer.cancel = () => { // Haraka discards the message, and removes the timer itself
            cancel.call(timer);
            bounce.timer = undefined;
            this.remove(bounce);
        };
    }

    /** @param {Bounce} bounce */
    remove(bounce) {
        const { line, timer } = bounce;
        if (!line) return;

        const at = timer ? this.plugin.timers.queue.indexOf(timer) : -1;
        if (at >= 0) this.plugin.timers.queue.splice(at, 1);
        line.messages.splice(line.messages.indexOf(bounce), 1);
        bounce.line = undefined;
        this.paths.delete(bounce.hmail.path);
        this.plugin.onChange(line);
    }

    /** Wait for the end of each bounce, or thousands would open their files at once. @param {Bounce} bounce */
    async release(bounce) {
        if (getsAnotherTry(bounce)) return this.plugin.tryAgain(bounce.hmail);

        const ended = new Promise((resolve) => { bounce.hmail.next_cb = () => resolve(undefined); });
        addToTally(bounce);
        bounce.next();
        await Promise.race([ended, sleep(ENDING_MS)]);
    }

    /** Release the first bounces of a line, up to one that must wait. @param {Line} line @returns {Promise<boolean>} it has moved */
    async advance(line) {
        let hasMoved = false;
        for (let bounce; (bounce = line.messages[0]); hasMoved = true) {
            if (!fs.existsSync(bounce.hmail.path)) {
                this.remove(bounce);
                continue;
            }

            const { due } = bounce.debt;
            const refusal = await this.ask(bounce);
            if (bounce.line !== line) continue; // it was discarded meanwhile
            if (refusal?.sender === line.to.sender) return hasMoved || bounce.debt.due < due;

            this.remove(bounce);
            if (refusal) this.hold(bounce, refusal);
            else await this.release(bounce);
        }
        return hasMoved;
    }

    /** Poll until the line is empty. The refusals also tell the bridge of the demand. @param {Line} line */
    async serve(line) {
        for (let ms = POLL_MIN_MS; line.messages.length;) {
            await sleep(Math.max(ms, 1000 * this.lines.size / POLLS_PER_S));
            ms = await this.advance(line) ? POLL_MIN_MS : Math.min(2 * ms, POLL_MS);
        }
        this.lines.delete(line.key);
    }
}

module.exports = { Bounces };
