// SPDX-License-Identifier: MIT
'use strict';
/*
 * An *offer* is one attempt to hand recipients to a receiver. It records what their sender's limits have counted, so that a bounce
 * counts only the rest. The sender's quotas count all recipients at the greeting (socket/line/haraka.c says why). The offer *keeps*
 * those that the receiver rejects or gets the content for, and the others are refunded at its end.
 */

/** @typedef {{ id: string, slots: { ask: (line: string) => Promise<string> } }} Slot */
/** @typedef {{ slot: Slot, due?: string, stages?: string[] }} Grant  As from Slots.attempt(). */
/** @typedef {{ due: number, isFurther: boolean, stage?: string }} Debt
 * What the sender's limits have yet to count. isFurther: they have counted the message. stage: as in the request "send". */

/** @type {WeakMap<object, Offer>} the last offer of each recipient. Haraka moves recipients to new messages, but passes them to hooks */
const offers = new WeakMap();

class Offer {
    /** @param {Grant} grant @param {number} size @param {object[]} recipients  of a queued message */
    constructor({ slot, due, stages }, size, recipients = []) {
        this.slot = slot;
        this.size = size;
        this.kept = due || stages ? 0 : size;
        this.hasAttempt = !due && !stages?.includes('attempt'); // the limits with short windows have counted it
        this.isRefundable = false;
        for (const recipient of recipients) offers.set(recipient, this);
    }

    /** Count all recipients in the sender's quotas. @param {number} waitS @returns {Promise<boolean>} */
    async count(waitS) {
        this.isRefundable = true;
        return await this.slot.slots.ask(`haraka offer id=${this.slot.id} recipients=${this.size} wait=${waitS}`) === 'ok';
    }

    /** @param {number} recipients */
    keep(recipients = this.size) {
        this.kept = Math.min(this.kept + recipients, this.size);
    }

    /** Note a 5xx reply. @param {string} step  the command that has got it, or 'content' */
    noteRejection(step) {
        if (step === 'RCPT') this.keep(1);
        else if (step === 'MAIL' || step === 'DATA' || step === 'content') this.keep();
    }

    /** Call this before the slot is released. */
    end() {
        if (this.isRefundable && this.kept < this.size) this.slot.slots.ask(`haraka refund id=${this.slot.id} kept=${this.kept}`).catch(() => {});
        this.isRefundable = false;
    }
}

/** @param {object[]} recipients  that bounce together @param {boolean} areRejected  each at its RCPT command @returns {Debt} */
function debtOf(recipients, areRejected) {
    const offer = offers.get(recipients[0]);
    if (!offer) return { due: recipients.length, isFurther: false };

    const due = areRejected ? 0 : Math.min(offer.size - offer.kept, recipients.length);
    return { due, isFurther: offer.kept > 0, stage: offer.hasAttempt ? 'accepted' : undefined };
}

module.exports = { Offer, debtOf };
