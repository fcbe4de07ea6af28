// SPDX-License-Identifier: MIT
// If npm has only linked this package, TypeScript finds nodemailer from here only with `preserveSymlinks`. Its types are then `any`.
// @ts-ignore
import type { Transport } from 'nodemailer';
// @ts-ignore
import type { Options, SentMessageInfo } from 'nodemailer/lib/smtp-transport';
// @ts-ignore
import type { Options as PoolOptions } from 'nodemailer/lib/smtp-pool';
import type { Connection } from './slotshare';

/** The limits of the SMTP host always apply. Those of a binding, sender or domain apply if you name it. */
export interface Settings extends Omit<Connection, 'host'> {
    /** A waiting message fails when the transport has got no slot for so many seconds; default 600. Can be Infinity. */
    wait?: number;
    /** Where slotshare-socket listens; default /run/slotshare/socket */
    path?: string;
}

/**
 * Return a transport for nodemailer.createTransport(). A message that gets no slot is not sent, and fails with the code 'ESLOTSHARE'.
 * @param options  those of nodemailer's SMTP transport, or its URL. Throws for those that it cannot support, such as `proxy`
 */
export function slotshareTransport(options: (Options & { maxConnections?: number }) | PoolOptions | string, settings?: Settings):
    Transport<SentMessageInfo>;
