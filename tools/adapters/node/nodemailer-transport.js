// SPDX-License-Identifier: MIT
'use strict';
/*
 * slotshare/nodemailer. A message first waits for its slot, and only then goes to nodemailer's own SMTP transport, so no timeout of
 * nodemailer runs meanwhile. Each message has its own connection, which is opened here, so that it can be ended with its slot.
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

/** Try each address, with the defaults and error codes of nodemailer. @param {Options} options */
async function connect({ host = '', port, localAddress, connectionTimeout, tls: tlsOptions,
    secure = Number(port) === 465, servername = net.isIP(host) ? '' : host }) {
    const addresses = await lookup(host, { all: true, verbatim: false, family: net.isIP(localAddress ?? '') })
        .catch((error) => Promise.reject(Object.assign(error, { code: 'EDNS', command: 'CONN' })));
    let error;
    for (const { address } of addresses) {
        const to = { host: address, port: Number(port) || (secure ? 465 : 587), localAddress };
        const socket = secure ? tls.connect({ servername, ...tlsOptions, ...to }) : net.connect(to);
        const timer = setTimeout(() => socket.destroy(new Error('Connection timeout')), (connectionTimeout || 120000) / addresses.length);
        error = await once(socket.on('error', ignore), secure ? 'secureConnect' : 'connect').then(ignore, (reason) => reason);
        clearTimeout(timer);
        if (!error) return { connection: socket.setKeepAlive(true).setNoDelay(), secured: secure };
    }
    throw Object.assign(error, { code: error.code ? 'ESOCKET' : 'ETIMEDOUT', command: 'CONN' });
}

/** The receiver counts a connection until it has closed its side, too. @param {net.Socket} [socket] */
async function awaitClose(socket) {
    if (!socket || socket.destroyed) return;
    const timer = setTimeout(() => socket.destroy(), CLOSE_MS);
    await once(socket, 'close').catch(ignore);
    clearTimeout(timer);
}

/** Is this a temporary failure before the message was offered? @param {NodemailerError} error @param {net.Socket} [socket] */
function failedToOpen({ command = '', responseCode }, socket) {
    if (responseCode && /^(EHLO|HELO|STARTTLS|AUTH)/.test(command)) return responseCode < 500;
    return socket ? socket.bytesWritten === 0 && (responseCode || 0) < 500 : command === 'CONN';
}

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
    let movedAt = 0, workedAt = -Infinity, hasWarned = false; // movedAt: when this transport has last got or released a slot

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
                throw failure(reason || `a limit holds mail to ${host} for more than ${wait} s: see "slotshare status"`);
            }
            if (reason && !hasWarned) process.emitWarning(`slotshare: mail waits: ${reason}`);
            hasWarned ||= Boolean(reason);
            await sleep(RETRY_MS);
        }
    }

    /** Let `talk` use one connection. @template T @param {(smtp: SMTPTransport) => Promise<T>} talk
     * @param {number} since @param {number} [recipients] @param {AbortSignal} [signal] @returns {Promise<T>} */
    async function attempt(talk, since, recipients, signal, backoffMs = RETRY_MS) {
        let slot, opened;
        try {
            slot = await acquire(since, recipients, signal);
            signal?.throwIfAborted();
            const socket = opened = await connect({ ...options, host });
            slot?.tie(socket.connection).catch(ignore);
            const oauth2 = options.pool && smtp.auth && smtp.auth.oauth2; // a pool also takes a callback that was set after its creation
            if (oauth2) oauth2.provisionCallback = smtp.mailer?.get('oauth2_provision_cb') || oauth2.provisionCallback;
            /** @type {SMTPTransport['getSocket']} */
            const getSocket = (_, done) => done(null, socket);
            const result = await talk(Object.assign(Object.create(smtp), { getSocket })); // shares the token of OAuth2
            workedAt = performance.now();
            return result;
        } catch (error) {
            const { response } = /** @type {NodemailerError} */ (error);
            if (response) await slot?.report(response.slice(0, REPLY_MAX), domain ? undefined : host).catch(ignore);
            const mayRepeat = options.pool && recipients && (backoffMs === RETRY_MS || performance.now() + backoffMs < workedAt + REPEAT_MS);
            if (!mayRepeat || !failedToOpen(/** @type {NodemailerError} */ (error), opened?.connection)) throw error;
        } finally {
            await awaitClose(opened?.connection);
            await slot?.give().catch(ignore);
            if (slot) movedAt = performance.now();
        }
        await sleep(backoffMs);
        return attempt(talk, since, recipients, signal, 2 * backoffMs);
    }

    /** @template T @param {(smtp: SMTPTransport) => Promise<T>} talk @param {number} [recipients] @param {AbortSignal} [signal] */
    async function withSlot(talk, recipients, signal) {
        const since = performance.now();
        if (--places < 0) await new Promise((resolve) => waiters.push(resolve));
        try {
            return await attempt(talk, since, recipients, signal);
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
        withSlot((own) => {
            detach();
            return promisify(own.send).call(own, mail);
        }, mail.message.getEnvelope().to.length || undefined, signal).then(resolve, reject).finally(detach);
    });
    const verify = () => withSlot((own) => own.verify());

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
