// SPDX-License-Identifier: MIT
'use strict';
/*
 * Divide a queued message that has more recipients than a limit ever admits. That happens only when its first part has a slot, so
 * it has at most one further file, and each part follows the limits of its own time.
 *
 * A queue file is the length of its envelope in four bytes, that envelope as JSON, and the content. Both new envelopes are padded to
 * the old length, so the offsets that Haraka knows stay valid. Haraka's own split leaves all recipients in the first file until that
 * is delivered, and a restart would send the others twice. Here, only a crash between two renames does, and none loses mail.
 */
const { randomBytes } = require('node:crypto');
const fs = require('node:fs');
const path = require('node:path');

const LENGTH_BYTES = 4;
const NAME_FIELDS = 7, UNIQUE_FIELD = 4; // arrival, next attempt, attempts, process, unique tag, counter, host
const TEMPORARY = '__tmp__.';            // Haraka deletes such files at its start

/** @typedef {{ path: string, filename: string, notes: object, todo: { rcpt_to: object[] } }} Message */

/** @param {string} file @returns {Promise<Buffer>} */
async function readEnvelope(file) {
    const handle = await fs.promises.open(file);
    try {
        const length = (await handle.read(Buffer.alloc(LENGTH_BYTES), 0, LENGTH_BYTES, 0)).buffer.readUInt32BE();
        if (length > (await handle.stat()).size) throw new Error('its queue file has an unknown format');
        return (await handle.read(Buffer.alloc(length), 0, length, LENGTH_BYTES)).buffer;
    } finally {
        await handle.close();
    }
}

/** Copy a queue file, with another envelope. @param {string} from @param {string} to @param {object} envelope @param {number} length */
async function writeCopy(from, to, envelope, length) {
    const text = JSON.stringify(envelope);
    const padded = Buffer.alloc(length, ' ');
    if (padded.write(text) < Buffer.byteLength(text)) throw new Error('its queue file has an unknown format');

    await fs.promises.copyFile(from, to, fs.constants.COPYFILE_EXCL | fs.constants.COPYFILE_FICLONE);
    const handle = await fs.promises.open(to, 'r+');
    try {
        const { bytesWritten } = await handle.write(padded, 0, length, LENGTH_BYTES);
        if (bytesWritten < length) throw new Error('the disk is full');
        await handle.sync();
    } finally {
        await handle.close();
    }
}

/** Return another name with the same age and number of attempts. @param {string} name */
function nameLike(name) {
    const fields = name.split('_');
    if (fields.length !== NAME_FIELDS) throw new Error('its queue file has an unknown kind of name');
    fields[UNIQUE_FIELD] = randomBytes(6).toString('hex');
    return fields.join('_');
}

/** Has no plugin changed the recipients since they were read? @param {any[]} loaded @param {object[]} stored */
function areSame(loaded, stored) {
    return loaded.length === stored.length && loaded.every((address, i) => `${address}` === `${new address.constructor(stored[i])}`);
}

/** Leave a message only its first recipients. If this throws, the message is as it was.
 * @param {Message} hmail @param {number} size @returns {Promise<{ name: string, file: string }>} the queue file of the others */
async function keepFirst(hmail, size) {
    const stored = await readEnvelope(hmail.path);
    const envelope = JSON.parse(stored.toString());
    if (!areSame(hmail.todo.rcpt_to, envelope.rcpt_to)) throw new Error('its queue file has other recipients');

    const folder = path.dirname(hmail.path);
    const name = nameLike(hmail.filename);
    const file = path.join(folder, name);
    const [first, rest] = [nameLike(name), name].map((each) => path.join(folder, TEMPORARY + each));
    try {
        await writeCopy(hmail.path, first, { ...envelope, rcpt_to: envelope.rcpt_to.slice(0, size) }, stored.length);
        await writeCopy(hmail.path, rest, { ...envelope, rcpt_to: envelope.rcpt_to.slice(size) }, stored.length);
        fs.accessSync(hmail.path); // the operator may have deleted it meanwhile
        fs.renameSync(rest, file);
        fs.renameSync(first, hmail.path);
    } catch (error) {
        for (const each of [first, rest, file]) fs.rmSync(each, { force: true });
        throw error;
    }

    hmail.todo.rcpt_to = hmail.todo.rcpt_to.slice(0, size);
    return { name, file };
}

module.exports = { keepFirst };
