// SPDX-License-Identifier: MIT
'use strict';
/*
 * No hook of Haraka runs between the choice of a host and the connection, so the plugin needs some of its private parts. Any release
 * can change those, and mail would then pass its limits or get lost. So probe them before one is touched; only forward_routes.js can do
 * without its two. If one is missing, hold all mail with public hooks alone.
 * A *report* beside the service's socket tells `slotshare haraka check` the result.
 */
const cluster = /** @type {{ isWorker: boolean }} */ (/** @type {unknown} */ (require('node:cluster')));
const { createHash } = require('node:crypto');
const fs = require('node:fs');
const path = require('node:path');

const TESTED = '3.7.0'; // the newest release in docs/reference/platforms.md
const FORWARDERS = ['queue/smtp_forward', 'queue/smtp_proxy', 'queue/smtp_bridge'];
const HOLD_S = 60;
const CONT = 900, DENYSOFT = 903, DELAY = 908; // of Haraka's constants

/** @typedef {(...reply: unknown[]) => void} Next */
/** @typedef {{ haraka_require: (name: string) => any, config: { get: (name: string, type: string) => string[] } }} Plugin */
/** @typedef {{ version: string, tested: string, isUntested: boolean, missing: string[] }} Report */
/** @typedef {(module: any) => boolean} Probe */

/** @param {unknown} value */
const isFunction = (value) => typeof value === 'function';
/** Another plugin's wrapper may declare no parameters. @param {unknown} value @param {number} count */
const takes = (value, count) => typeof value === 'function' && [0, count].includes(value.length);
/** @param {string} name @returns {Probe} */
const hasMethod = (name) => (Message) => isFunction(Message.prototype[name]);
/** Only a message with a queue file has its fields, so look at the source of the class. @param {string} name @returns {Probe} */
const hasField = (name) => (Message) => new RegExp(`this\\.${name}\\b`).test(`${Message}`);

/** @type {Record<string, Record<string, Probe>>} by module and name */
const PROBES = {
    'outbound/hmail': {
        ...Object.fromEntries(['_send', 'send_email_respond', 'try_deliver'].map((name) => [name, hasMethod(name)])),
        ...Object.fromEntries(['mxlist', 'next_cb', 'path', 'filename', 'num_failures'].map((name) => [name, hasField(name)])),
        try_deliver_host_on_socket: (Message) => takes(Message.prototype.try_deliver_host_on_socket, 4),
    },
    'outbound/queue': {
        delivery_queue: ({ delivery_queue: queue }) => isFunction(queue.push) && isFunction(queue.length) && Array.isArray(queue.tasks),
        temp_fail_queue: ({ temp_fail_queue: timers }) => isFunction(timers.add) && Array.isArray(timers.queue),
        queue_dir: (queue) => typeof queue.queue_dir === 'string',
        load_queue_files: (queue) => isFunction(queue.load_queue_files),
        _add_file: (queue) => isFunction(queue._add_file),
    },
    'outbound/config': { temp_fail_intervals: ({ cfg }) => Array.isArray(cfg.temp_fail_intervals) },
    smtp_client: { get_client_plugin: (client) => takes(client.get_client_plugin, 4) },
    plugins: { registered_plugins: (plugins) => Boolean(plugins.registered_plugins) },
};

/** @template T @param {() => T} look @returns {T | undefined} */
function unlessItThrows(look) {
    try {
        return look();
    } catch {
        return undefined;
    }
}

/** @param {string} version @param {string} other */
const isNewer = (version, other) => version.localeCompare(other, 'en', { numeric: true }) > 0;

/** @param {Plugin} plugin @returns {Report} */
function probe(plugin) {
    const version = unlessItThrows(() => plugin.haraka_require('package.json').version) ?? 'of an unknown version';
    const missing = [];
    for (const [module, probes] of Object.entries(PROBES)) {
        for (const [name, isPresent] of Object.entries(probes)) {
            if (!unlessItThrows(() => isPresent(plugin.haraka_require(module)))) missing.push(`${module}.${name}`);
        }
    }
    return { version, tested: TESTED, isUntested: isNewer(version, TESTED), missing };
}

/** Return when this Haraka's first process has started: field 22 of proc(5). Unlike its number, that is the same in each container. */
function startTime() {
    const stat = fs.readFileSync(`/proc/${cluster.isWorker ? process.ppid : 'self'}/stat`, 'latin1');
    return Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19]);
}

/** Replace the report of this Haraka's folder. haraka_report.py and probe.c read it. @param {Report} report @param {string} socket */
function publish(report, socket) {
    const name = createHash('sha256').update(fs.realpathSync(process.env.HARAKA ?? '.')).digest('hex').slice(0, 16);
    const file = path.join(path.dirname(socket), `haraka-${name}.json`);
    const fresh = `${file}.${process.pid}`;
    fs.rmSync(fresh, { force: true });
    fs.writeFileSync(fresh, JSON.stringify({ ...report, started: startTime() }),
        { flag: 'wx' }); // root must not follow a link that another user has made
    fs.renameSync(fresh, file);
}

/** @type {Map<object, number>} when each message was last held */
const heldAt = new Map();

/** Return how many messages wait. One that has not come back was deleted. */
function countHeld() {
    for (const [hmail, at] of heldAt) {
        if (Date.now() - at > 2000 * HOLD_S) heldAt.delete(hmail);
    }
    return heldAt.size;
}

/** The hook send_email. Such a delay is no failure, so the message does not age. @param {Next} next @param {object} hmail */
function holdDelivery(next, hmail) {
    heldAt.set(hmail, Date.now());
    next(DELAY, `${HOLD_S}`); // Haraka logs an error for a number
}

/** The hook mail. A forwarder has no queue, so the client must keep the message. @this {Plugin} @param {Next} next */
function holdForward(next) {
    if (!this.config.get('plugins', 'list').some((name) => FORWARDERS.includes(name))) return next();
    next(DENYSOFT, 'The limits for the next hop cannot be checked, try again later');
}

/** With `user` in smtp.ini, Haraka drops all further groups, from 3.4.3 on, and no hook runs between that and the loss of root.
 * Keep the one that the operator has given it for the service's socket. @param {() => string} socket */
function keepGroupOf(socket) {
    const { getgroups, setgroups } = process;
    if (!getgroups || !setgroups) return;

    process.setgroups = (groups) => {
        const needed = unlessItThrows(() => fs.statSync(socket()).gid) ?? unlessItThrows(() => fs.statSync(path.dirname(socket())).gid);
        setgroups([...groups, ...getgroups().filter((group) => group === needed && group !== 0)]);
    };
}

module.exports = { CONT, DENYSOFT, FORWARDERS, isNewer, probe, publish, holdDelivery, countHeld, holdForward, keepGroupOf };
