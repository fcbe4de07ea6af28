// SPDX-License-Identifier: MIT
// Usage: node nodemailer_client.js HOST PORT SENDER RECIPIENT <MESSAGE
'use strict';

const [host, port, from, to] = process.argv.slice(2);
require('nodemailer')
    .createTransport({ host, port: Number(port), name: 'client.example', tls: { rejectUnauthorized: false } })
    .sendMail({ envelope: { from, to }, raw: require('fs').readFileSync(0) });
