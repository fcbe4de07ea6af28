// SPDX-License-Identifier: MIT
// As program.py, with a pool of nodemailer: nodemailer_program.js HOST WAIT [LOGIN]
'use strict';
const nodemailer = require('nodemailer');
const { slotshareTransport } = require('../../../tools/adapters/node/nodemailer-transport.js');

const [host, wait, sender] = process.argv.slice(2);
const settings = { wait: Number(wait), sender, path: `${process.env.SLOTSHARE_DIR}/socket` };
let mailer;
const steps = {
    connect: () => { mailer = nodemailer.createTransport(slotshareTransport({ host, port: 25, pool: true }, settings)); },
    send: () => mailer.sendMail({ from: 'bob@sender.example', to: '0@slow.example', text: 'Hello' }),
    close: () => mailer.close(),
};

require('node:readline').createInterface(process.stdin).on('line', async (line) => {
    try {
        await steps[line.split(' ')[0]]();
        console.log('True');
    } catch (error) {
        console.log(error.code === 'ESLOTSHARE' ? 'False' : error.message);
    }
});
