// SPDX-License-Identifier: MIT
/* Senders, as `slotshare sender` shows them. The bridge has worded all that is said of a limit. */
/* global make, note, line, table, bar, offered, addressOf, sentence, capital */

/**
 * @typedef {{section: string, counter: ?string, limit: number, used: number, text: string, notes?: string[], command?: ?string}} SenderLimit
 * @typedef {{sender: string, title: string, hosts: string[], limits: SenderLimit[], seen?: boolean, remark?: ?string,
 *   pauses: {pause: string, text: string, command: string}[], queue?: {text: string, warning?: string},
 *   results?: {text: string}}} Sender
 * @typedef {{senders: Sender[], matches?: Sender[], more?: boolean, gaps?: {text: string}[], error?: string}} Senders
 */

/**
 * @param {Senders} answer
 * @returns {Array} why it can be incomplete
 */
function gapsOf({error, gaps = []}) {
  return [error, ...gaps.map(gap => gap.text)].map(text => text && make("p", {class: "warning"}, sentence(text)));
}

/**
 * @param {Sender[]} senders
 * @param {boolean} hasMore
 * @returns {Array | false}
 */
function senderTable(senders, hasMore) {
  const used = limit => [line("", limit.text), bar(limit.used, limit.limit)];
  const cells = ({sender, title, hosts, limits, pauses}) => [sender,
    [make("a", {href: addressOf({sender})}, title), pauses.length > 0 && [" ", make("b", {class: "warning"}, "paused")]],
    limits.map(used), hosts.join(", ")];
  return senders.length > 0 && [table("Senders", ["sender", "most used limit", "hosts"], senders.map(cells)),
    hasMore && note("There are more. The search finds each by a part of its name.")];
}

/**
 * @param {Sender} sender
 * @returns {string}
 */
function senderHeadline({title, pauses, limits}) { // eslint-disable-line no-unused-vars -- cluster.js calls it
  if (pauses.length > 0) return `${capital(title)} is paused`;
  return limits.length === 1 ? `${capital(title)}: ${limits[0].text}` : capital(title);
}

/**
 * @param {Senders} answer the senders that have used the most
 * @returns {Array}
 */
function senderList(answer) { // eslint-disable-line no-unused-vars -- cluster.js calls it
  return [senderTable(answer.senders, answer.more), gapsOf(answer)];
}

/**
 * @param {Senders} answer about one name, which can mean a login and a local user
 * @returns {Array}
 */
function senderView(answer) { // eslint-disable-line no-unused-vars -- cluster.js calls it
  const limitCard = ({section, counter, used, limit, text, notes = [], command}) => make("section", {class: "card limit", "data-key": counter ?? text},
    make("h2", {}, `limit “${section}”`), make("p", {}, text, bar(used, limit)), notes.map(each => note(sentence(capital(each)))),
    command && offered(command, "To raise it, replace NUMBER: "));
  const pauseCard = ({pause, text, command}) => make("div", {class: "card", "data-level": "warning"},
    make("p", {}, make("b", {}, `PAUSED: ${pause}`), ` ${text}`), offered(command, "To end the pause: "));

  return [gapsOf(answer), answer.senders.map(({title, hosts, remark, pauses, queue, results, limits}) => [
    answer.senders.length > 1 && make("h2", {}, title), make("div", {class: "tasks"}, pauses.map(pauseCard)),
    remark && make("p", {class: "warning"}, sentence(capital(remark))),
    make("p", {}, sentence(capital(queue.text)), hosts.length > 0 && ` Its mail has counted on ${hosts.join(", ")}.`),
    queue.warning && make("p", {class: "warning"}, queue.warning),
    results && make("p", {}, sentence(capital(results.text))),
    limits.length > 0 ? limits.map(limitCard) : note("No limit counts this sender.")]), senderTable(answer.matches ?? [], answer.more)];
}
