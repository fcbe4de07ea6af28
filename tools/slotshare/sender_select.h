/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * slotshare __select SENDER [MAIL_OWNER TRUST]: pick the messages that count for a sender. It is
 * private to the adapters' commands (queued_mail.py), and only a build with the adapters has it.
 *
 * Each item of standard input ends with a NUL, and is the sender of a message as the mail server
 * spells it. With the fields of struct own_hops, it is the path of a queue file of Postfix instead,
 * and the working directory must be Postfix's queue directory.
 *
 * Each item that matches gets a line with three fields between tabs: its number, from 0, and the
 * host and the address of struct postfix_sender.
 *
 * @param argv  the one or three operands
 * @return the exit status
 */
int select_by_sender(int argc, char **argv);
