// SPDX-License-Identifier: MIT
'use strict';
/*
 * slotshare/nodemailer. A message first waits for its slot, and only then goes to nodemailer's own SMTP transport, so no timeout of
 * nodemailer runs meanwhile. Each message has its own connection, which is opened here, so that it can be ended with its slot.
 *
 * nodemailer keeps addresses, and its pool keeps connections, so it meets a relay's faults far less often. To make up for that, we
 * remember which addresses fail, and repeat a failed opening. A message that nodemailer has begun to read is never repeated.
 *
 * This file is not named nodemailer.js, because that would hide nodemailer from programs with this directory in NODE_PATH.
 */
const { lookup } = require('node:dns/promises');
const { once } = require('node:events');
const net = require('node:net');
const { setTimeout: sleep } = require('node:timers/promises');
const tls = require('node:tls');
const { callbackify, promisify } = require('node:util');
const { Slots } = require('./slotshare');
/** @import { Mail, NodemailerError, SMTPPoolOptions as Options } from 'nodemailer' */
/** @import SMTPTransport from 'nodemailer/lib/smtp-transport' */

const MAX_CONNECTIONS = 10;
const WAIT_MAX_S = 600; // of one request
const RETRY_MS = 1000, CLOSE_MS = 2000, REPLY_MAX = 1000;
const REPEAT_MS = 90000; // after the last success, because a pool's open connections would outlast a relay that refuses new ones
const PAUSE_MIN_MS = 50; // before a repetition, as in nodemailer's pool
const TRIES_MAX = 20; // ends a message that always fails while others succeed
const DNS_TTL_MS = 300000, CONNECTION_TIMEOUT_MS = 120000; // the defaults of nodemailer
const SILENCE_MS = 5000; // Linux sends three SYNs in this time; then the next address is a better bet
const TOO_MANY_RECIPIENTS = 60000; // as retryMs, with a reason
const UNSUPPORTED = ['proxy', 'getSocket', 'socket', 'connection', 'rateLimit', 'sendmail', 'SES', 'jsonTransport', 'streamTransport'];

const ignore = () => {};
const failure = (/** @type {string} */ text, code = 'ESLOTSHARE') => Object.assign(new Error(`slotshare: ${text}`), { code });

function refuse(/** @type {string} */ option) {
    throw failure(`remove the option "${option}": this transport connects by itself, under the limits of slotshare.ini`, 'ECONFIG');
}

/** @returns {typeof import('nodemailer')} */
function loadNodemailer() {
    try {
        return require('nodemailer');
    } catch { // npm installs a directory as a link, from whose target the program's packages are out of sight
        return require(require.resolve('nodemailer', { paths: [require.main?.path ?? process.argv[1] ?? '.', '.'] }));
    }
}

/**
 * An address of a relay. `failures` counts the openings that have failed there since one has worked.
 * @typedef {{ address: string, family: number, isUnreachable: boolean, failures: number }} Address
 */

/** IPv6 is a last resort, because a relay may admit only this host's IPv4 address. @param {Address} a @param {Address} b */
const byProspect = (a, b) => Number(a.isUnreachable) - Number(b.isUnreachable) || a.family - b.family || a.failures - b.failures;

/** The addresses of a relay, and how each has fared since the last answer of the DNS. */
class Relay {
    /** @type {Map<string, Relay>} */
    static #all = new Map();
    /** @type {Address[]} */
    #addresses = [];
    /** @type {Promise<void> | undefined} */
    #pendingLookup;
    #expiresAt = 0;

    /** All transports share it, because some programs create one for each message. @param {Options} options */
    static of({ host, port, localAddress }) {
        const key = `${host} ${port} ${localAddress}`;
        const relay = Relay.#all.get(key) ?? new Relay();
        Relay.#all.set(key, relay);
        return relay;
    }

    ranked() {
        return [...this.#addresses].sort(byProspect);
    }

    /** As in nodemailer, old addresses serve for another period if the DNS fails. @param {Options} options */
    async #lookUp({ host = '', localAddress = '' }) {
        try {
            const found = await lookup(host, { all: true, family: net.isIP(localAddress) });
            this.#addresses = found.map((each) => ({ ...each, isUnreachable: false, failures: 0 }));
        } catch (error) {
            if (this.#addresses.length === 0) throw Object.assign(/** @type {Error} */ (error), { code: 'EDNS', command: 'CONN' });
        }
        this.#expiresAt = performance.now() + DNS_TTL_MS;
    }

    /** Try one address after the other, because a slot allows only one connection. @param {Options} options */
    async connect(options) {
        if (performance.now() >= this.#expiresAt) {
            this.#pendingLookup ??= this.#lookUp(options).finally(() => { this.#pendingLookup = undefined; });
            await this.#pendingLookup;
        }

        const deadline = performance.now() + (options.connectionTimeout || CONNECTION_TIMEOUT_MS);
        const untried = this.ranked();
        for (;;) {
            const shareMs = (deadline - performance.now()) / untried.length;
            const peer = /** @type {Address} */ (untried.shift());
            try {
                const socket = await connectTo(peer.address, options, shareMs, untried.length > 0 ? SILENCE_MS : shareMs);
                peer.isUnreachable = false;
                return { peer, socket };
            } catch (error) {
                peer.isUnreachable = true;
                if (untried.length > 0) continue;
                this.#expiresAt = 0; // the relay may have moved
                throw error;
            }
        }
    }
}

/** Connect with the defaults and error codes of nodemailer. `timeoutMs` includes TLS, and `silenceMs` is for TCP alone.
 * @param {string} address @param {Options} options @param {number} timeoutMs @param {number} silenceMs */
async function connectTo(address, options, timeoutMs, silenceMs) {
    const { host = '', port, localAddress, secure = Number(port) === 465, servername = net.isIP(host) ? '' : host } = options;
    const to = { host: address, port: Number(port) || (secure ? 465 : 587), localAddress };
    const socket = secure ? tls.connect({ servername, ...options.tls, ...to }) : net.connect(to);

    const giveUp = () => socket.destroy(new Error('Connection timeout'));
    const timers = [setTimeout(giveUp, timeoutMs), setTimeout(() => socket.connecting && giveUp(), silenceMs)];
    const error = await once(socket.on('error', ignore), secure ? 'secureConnect' : 'connect').then(ignore, (reason) => reason);
    timers.forEach(clearTimeout);

    if (error) throw Object.assign(error, { code: error.code ? 'ESOCKET' : 'ETIMEDOUT', command: 'CONN' });
    return { connection: socket.setKeepAlive(true).setNoDelay(), secured: secure };
}

/** The receiver counts a connection until it has closed its side, too. @param {net.Socket} [socket] */
async function awaitClose(socket) {
    if (!socket || socket.destroyed) return;
    const timer = setTimeout(() => socket.destroy(), CLOSE_MS);
    await once(socket, 'close').catch(ignore);
    clearTimeout(timer);
}

/** Fail if the relay hangs up before its greeting. nodemailer 6 and 7 say so only after a second, for which the slot would be idle.
 * If nodemailer has an error ready, that comes first. @param {net.Socket} socket @returns {Promise<never>} */
const earlyHangUp = (socket) => new Promise((_, reject) => socket.once('close', () => {
    if (socket.bytesWritten === 0) setImmediate(reject, new Error('Unexpected socket close'));
}));

/** Has the relay hung up without a reply? Before the greeting, nodemailer 6 and 7 give that no code. @param {NodemailerError} error */
const isHangUp = ({ code = 'ECONNECTION', response }) => code === 'ECONNECTION' && !response;

/**
 * What a connection is opened for: a message, or verify(). `hasBegun` says that nodemailer has read from the message.
 * @template T
 * @typedef {{ talk: (smtp: SMTPTransport) => Promise<T>, recipients?: number, signal?: AbortSignal, hasBegun?: boolean }} Job
 */

/** @type {typeof import('./nodemailer-transport').slotshareTransport} */
function slotshareTransport(given, { binding, sender, domain, wait = 600, path } = {}) {
    const nodemailer = loadNodemailer();
    const plain = nodemailer.createTransport(given); // resolves a URL or a service
    /** @type {Options} */
    const options = { .../** @type {SMTPTransport} */ (plain.transporter).options, url: undefined, service: undefined };
    const host = options.host || 'localhost';
    for (const name of UNSUPPORTED) if (Reflect.get(plain.options, name)) refuse(name);
    if (!(wait >= 0) || /\s/.test(`${host}${binding}${domain}`)) {
        throw failure('"wait" must be a number of seconds, and "host", "binding" and "domain" must have no spaces', 'ECONFIG');
    }

    const smtp = /** @type {SMTPTransport} */ (nodemailer.createTransport({ ...options, pool: false }).transporter).removeAllListeners();
    const slots = new Slots(path);
    const relay = Relay.of({ ...options, host });
    let movedAt = 0, hasWarned = false; // movedAt: when this transport has last got or released a slot
    let workedAt = -Infinity, failingSince = Infinity; // the last opening that has worked, and the first failed one after it

    // A semaphore, so that a batch neither fills the service, nor starts so many handshakes that mail arrives long after it was counted.
    let places = Number(options.maxConnections) || MAX_CONNECTIONS;
    /** @type {((value?: unknown) => void)[]} */
    const waiters = [];
    const announceIdle = () => options.pool && setImmediate(() => places > 0 && smtp.emit('idle'));

    /** Return a slot, or null on a host without limits. @param {number} since @param {number} [recipients] @param {AbortSignal} [signal] */
    async function acquire(since, recipients, signal) {
        const leftMs = () => Math.max(since, movedAt) + wait * 1000 - performance.now();
        for (;;) {
            signal?.throwIfAborted();
            const request = { binding, sender, domain, host, recipients, wait: Math.min(Math.ceil(leftMs() / 1000), WAIT_MAX_S) };
            const answer = await slots.acquire(request).catch((error) => error.missing ? null : {
                slot: null, retryMs: 0, reason: `does slotshare-socket run, and is this user in the group slotshare? (${error.message})`,
            });
            if (!answer) return null;
            const { slot, reason, retryMs = 0 } = answer;
            if (slot) {
                [movedAt, hasWarned] = [performance.now(), false];
                return slot;
            }

            if (retryMs >= leftMs() || (reason && retryMs === TOO_MANY_RECIPIENTS)) {
                throw failure(reason || `a limit delays mail to ${host} for more than ${wait} s: see "slotshare status"`);
            }
            if (reason && !hasWarned) process.emitWarning(`slotshare: mail waits: ${reason}`);
            hasWarned ||= Boolean(reason);
            await sleep(RETRY_MS);
        }
    }

    /** Return nodemailer's transport, bound to one connection. @param {Awaited<ReturnType<typeof connectTo>>} socket */
    function transportOver(socket) {
        const oauth2 = options.pool && smtp.auth && smtp.auth.oauth2; // a pool also takes a callback that was set after its creation
        if (oauth2) oauth2.provisionCallback = smtp.mailer?.get('oauth2_provision_cb') || oauth2.provisionCallback;
        /** @type {SMTPTransport['getSocket']} */
        const getSocket = (_, done) => done(null, socket);
        return Object.assign(Object.create(smtp), { getSocket }); // shares the token of OAuth2
    }

    /** Use one slot. Return a failed opening that may be repeated, and throw any other failure.
     * @template T @param {Job<T>} job @param {number} since
     * @returns {Promise<{ result: T } | { error: NodemailerError, peer?: Address }>} */
    async function attempt(job, since) {
        const slot = await acquire(since, job.recipients, job.signal);
        let peer, socket;
        try {
            job.signal?.throwIfAborted();
            ({ peer, socket } = await relay.connect({ ...options, host }));
            slot?.tie(socket.connection).catch(ignore);
            return { result: await Promise.race([earlyHangUp(socket.connection), job.talk(transportOver(socket))]) };
        } catch (thrown) {
            if (job.signal?.aborted) throw thrown;
            const error = /** @type {NodemailerError} */ (thrown);
            if (error.response) await slot?.report(error.response.slice(0, REPLY_MAX), domain ? undefined : host).catch(ignore);
            if (job.hasBegun) throw error;

            if (peer) peer.failures++;
            if (Number(error.responseCode) >= 500) throw error;
            failingSince = Math.min(failingSince, performance.now());
            return { error, peer };
        } finally {
            if (peer && job.hasBegun) [peer.failures, workedAt, failingSince] = [0, performance.now(), Infinity];
            await awaitClose(socket?.connection);
            await slot?.give().catch(ignore);
            if (slot) movedAt = performance.now();
        }
    }

    /** A pool of nodemailer also waits for a relay that hangs up, even if that has never worked.
     * @param {NodemailerError} error @param {number} tries @param {number} pauseMs */
    function poolRepeats(error, tries, pauseMs) {
        const countsFrom = isHangUp(error) ? failingSince : workedAt;
        return tries === 1 || performance.now() + pauseMs < countsFrom + REPEAT_MS;
    }

    /** @template T @param {Job<T>} job @param {number} since */
    async function attemptRepeatedly(job, since) {
        const tried = new Set();
        for (let tries = 1; ; tries++) {
            const outcome = await attempt(job, since);
            if ('result' in outcome) return outcome.result;
            const { error, peer } = outcome;
            if (tries === TRIES_MAX) throw error;

            tried.add(peer?.address);
            if (peer && !tried.has(relay.ranked()[0].address)) continue;

            // An exponential backoff, which ends when another message gets through. So sporadic faults do not slow a batch down.
            const pauseMs = Math.max(Math.min(PAUSE_MIN_MS * 2 ** tries, performance.now() - failingSince), PAUSE_MIN_MS);
            if (!options.pool || !job.recipients || !poolRepeats(error, tries, pauseMs)) throw error;
            await sleep(pauseMs);
        }
    }

    /** @template T @param {Job<T>} job */
    async function withSlot(job) {
        const since = performance.now();
        if (--places < 0) await new Promise((resolve) => waiters.push(resolve));
        try {
            return await attemptRepeatedly(job, since);
        } finally {
            places++;
            waiters.shift()?.();
            announceIdle();
        }
    }

    /** @param {Parameters<SMTPTransport['send']>[0]} mail @returns {Promise<SMTPTransport.SentMessageInfo | undefined>} */
    const send = (mail) => new Promise((resolve, reject) => {
        const signal = smtp.supportsAbortSignal ? mail.data.signal ?? undefined : undefined;
        const abort = () => smtp.send(mail, reject); // makes nodemailer's own error, and no connection
        const detach = () => signal?.removeEventListener('abort', abort);
        signal?.addEventListener('abort', abort);

        // nodemailer first reads `message` after the login, and it cannot send MAIL FROM without it.
        const watched = Object.create(mail, { message: { get() {
            job.hasBegun = true;
            return mail.message;
        } } });
        /** @type {Job<SMTPTransport.SentMessageInfo | undefined>} */
        const job = {
            recipients: mail.message.getEnvelope().to.length || undefined,
            signal,
            talk(own) {
                detach();
                return promisify(own.send).call(own, watched);
            },
        };
        withSlot(job).then(resolve, reject).finally(detach);
    });
    const verify = () => withSlot({ talk: (own) => own.verify() });

    announceIdle();
    return {
        name: 'slotshare',
        version: smtp.version,
        supportsAbortSignal: true,
        send: callbackify(send),
        verify: (done) => done ? callbackify(verify)(done) : verify(),
        close: () => smtp.close(),
        isIdle: () => Boolean(options.pool) && places > 0,
        on: smtp.on.bind(smtp),
        // createTransport() takes no options beside a transport, so dkim, disableFileAccess and their like would be lost.
        set mailer(/** @type {Mail<any>} */ mailer) {
            smtp.mailer = Object.assign(mailer, { options: plain.options, dkim: plain.dkim, setupProxy: () => refuse('proxy') });
        },
    };
}

module.exports = { slotshareTransport };
