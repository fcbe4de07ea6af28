// SPDX-License-Identifier: MIT
'use strict';
/*
 * From Haraka 3.6 on, smtp_forward divides a message among the relays of its recipients, and opens one session after the other.
 * The client gets one reply for all. If a limit refused a *further* session, the client would send the message again, and the first
 * relay would get it twice. So the first session begins only if no relay's limit is closed or used up, and further ones wait longer.
 */

const FURTHER_S = 120; // how long the further sessions of a message wait for their slots, together

/** @typedef {import('./tally').Address} Address */
/** @typedef {{ host?: string, port?: number, forwarding_host_pool?: string, auth_user?: string }} Route */
/** @typedef {{ transaction?: { rcpt_to: Address[] } }} Connection */
/** @typedef {{ get_route?: (connection: Connection, recipient: Address) => Route,
 *              forward_enabled?: (connection: Connection, route: Route) => boolean }} Forwarder */
/** @typedef {{ domain?: string, host?: string, recipients: number }} Session */

/** @type {WeakMap<object, number>} for each transaction that has had a session, until when further ones wait */
const deadlines = new WeakMap();

/** @param {Route} route */
const keyOf = ({ host, port, forwarding_host_pool: pool, auth_user: login }) => JSON.stringify([pool || [host, port], login]);

/** @param {Route} route @param {Address[]} recipients  none with smtp_proxy @returns {Session} */
function sessionOf(route, recipients) {
    const domains = new Set(recipients.map(({ host }) => host?.toLowerCase()));
    return {
        domain: domains.size === 1 ? [...domains][0] : undefined,
        host: route.forwarding_host_pool ? undefined : route.host,
        recipients: recipients.length || 1,
    };
}

/** Return the session for this route, and the message's other ones.
 * @param {Forwarder} forwarder @param {Connection} connection @param {Route} route @returns {Session[]} */
function sessionsOf(forwarder, connection, route) {
    const all = connection.transaction?.rcpt_to ?? [];
    if (!forwarder.get_route) return [sessionOf(route, all)];

    /** @type {Map<string, { route: Route, recipients: Address[] }>} */
    const parts = new Map([[keyOf(route), { route, recipients: [] }]]);
    for (const recipient of all) {
        const own = forwarder.get_route(connection, recipient);
        if (forwarder.forward_enabled && !forwarder.forward_enabled(connection, own)) continue; // it goes into Haraka's queue
        const part = parts.get(keyOf(own)) ?? { route: own, recipients: [] };
        part.recipients.push(recipient);
        parts.set(keyOf(own), part);
    }
    return [...parts.values()].map((part) => sessionOf(part.route, part.recipients));
}

/** Return the seconds that further sessions can add to a hook of this plugin. @param {Forwarder} forwarder */
const furtherSeconds = (forwarder) => (forwarder.get_route ? FURTHER_S : 0);

/** Note that a session begins. If it is a further one, return the seconds that it may wait.
 * @param {Forwarder} forwarder @param {Connection} connection @param {number} firstS  the wait of a first one
 * @returns {number | undefined} */
function beginSession(forwarder, { transaction }, firstS) {
    if (!forwarder.get_route || !transaction) return undefined;

    const deadline = deadlines.get(transaction);
    if (deadline !== undefined) return Math.max(Math.floor((deadline - Date.now()) / 1000), 0);
    deadlines.set(transaction, Date.now() + 1000 * (firstS + FURTHER_S));
    return undefined;
}

module.exports = { FURTHER_S, sessionsOf, furtherSeconds, beginSession };
