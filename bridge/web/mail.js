// SPDX-License-Identifier: MIT
/* The table of mail: what waits in the queues of all nodes, and until when. A figure that no node has reported is null. */
/* global byId, make, note, show, table, number, counted, listed, nameOf, counterLink, usage, clock */

/**
 * @typedef {{name: string, state: string, connections: ?number, connection_limit: ?number, queued: ?number,
 *   sent_per_minute: ?number, oldest_ms: ?number, empty_in_ms: ?number, opens_at: ?number}} MailRow
 * @typedef {{limits: MailRow[], untried: number, uncounted_on: string[], left_out: boolean, tried_only: boolean}} Mail
 */

/**
 * Say a time with one unit, because the estimate is not more exact.
 * @param {number} ms
 * @returns {string}
 */
function roughly(ms) {
  const s = ms / 1000;
  if (s >= 172800) return `${Math.round(s / 86400)} days`;
  if (s >= 7200) return `${Math.round(s / 3600)} h`;
  return s >= 120 ? `${Math.round(s / 60)} min` : `${Math.round(s)} s`;
}

/**
 * @param {Mail} mail
 * @returns {string} what follows a figure that can be too low
 */
function orMore(mail) {
  return mail.tried_only ? " or more" : "";
}

/**
 * @param {MailRow} row
 * @param {Mail} mail
 * @returns {string | Element}
 */
function forecastOf(row, mail) {
  if (row.state === "empty") return "–";
  if (row.state === "stuck") return make("b", {class: "critical"}, "stuck");
  if (row.state === "closed") return row.opens_at ? `opens ${when(row.opens_at)}` : "closed";
  return row.empty_in_ms === null ? "unknown" : roughly(row.empty_in_ms) + orMore(mail);
}

/**
 * Say what waits under the first limit. A message can be under several, so the rows have no sum.
 * @param {Mail} mail
 * @returns {string} "": no node reports queued mail
 */
function mailSentence(mail) { // eslint-disable-line no-unused-vars -- cluster.js calls it
  const [row, ...others] = mail.limits.filter(each => (each.queued ?? 0) > 0);
  if (!row) return "";
  const one = row.queued === 1;
  const what = `${counted(row.queued, "message")}${orMore(mail)} ${nameOf(row.name).mail}`;
  if (row.state === "stuck") return `Mail ${nameOf(row.name).mail} is stuck`;
  const end = row.opens_at ? ` until ${when(row.opens_at)}` : row.empty_in_ms ? ` for about ${roughly(row.empty_in_ms)}${orMore(mail)}` : "";
  return `${what} ${one ? "waits" : "wait"}${end}${others.length > 0 ? ` (${counted(others.length, "more limit")} below)` : ""}`;
}

/**
 * Draw one figure over time, from 0 to its highest value.
 * @param {string} title
 * @param {(?number)[]} series
 * @param {number} interval in ms
 * @returns {Element}
 */
function mailChart(title, series, interval) {
  const most = Math.max(...series), last = series.length - 1;
  const path = series.map((n, i) => n === null ? "" : `${(series[i - 1] ?? null) === null ? "M" : "L"}${i} ${98 - 94 * n / Math.max(most, 1)}h0`);
  const label = `${title}, up to ${number(most)}`;
  return make("div", {}, note(label),
    make("svg", {class: "chart", viewBox: `0 0 ${last} 100`, preserveAspectRatio: "none", role: "img", "aria-label": label},
      make("path", {class: "used", d: path.join("")})),
    make("p", {class: "axis quiet"}, make("span", {}, when(clock.now - last * interval / 1000)), make("span", {}, when(clock.now))));
}

/**
 * @param {Mail} mail
 * @param {{interval_ms: number, limits: {name: string, queued: (?number)[], sent_per_minute: (?number)[]}[]}} past
 */
function showMail(mail, past) { // eslint-disable-line no-unused-vars -- cluster.js calls it
  const figure = (/** @type {?number} */ n) => n === null ? "unknown" : number(n);
  const rows = mail.limits.map(row => [row.name, row.name === "senders" ? "limits of senders" : counterLink(row.name),
    row.connections === null ? "–" : usage({in_use: row.connections, limit: row.connection_limit}),
    figure(row.queued) + (row.queued === null ? "" : orMore(mail)), figure(row.sent_per_minute),
    row.oldest_ms !== null ? roughly(row.oldest_ms) : row.state === "empty" ? "–" : "unknown", forecastOf(row, mail)]);
  const uncounted = mail.uncounted_on.map(node => node || "this host");
  show("queues",
    rows.length > 0 && table("Mail", ["limit", "#connections", "#queued", "#sent per minute", "#oldest", "#empty in"], rows),
    rows.length + uncounted.length + mail.untried === 0 && !mail.tried_only && note("No mail waits for a limit."),
    mail.tried_only && note("Mail that Exim has not tried yet is not counted."),
    mail.left_out && note("Further limits have shorter queues."),
    mail.untried > 0 && note(`Not tried yet, so under no known limit: ${counted(mail.untried, "message")}.`),
    uncounted.length > 0 && note(`Queued mail is not counted on ${listed(uncounted)}: no mail server there reports its queue.`));
  const drawn = past.limits.filter(limit => limit.queued.length > 1);
  byId("flow").hidden = drawn.length === 0;
  show("flows", drawn.map(limit => [
    mailChart(`Queued ${nameOf(limit.name).mail}`, limit.queued, past.interval_ms),
    mailChart(`Sent per minute ${nameOf(limit.name).mail}`, limit.sent_per_minute, past.interval_ms)]));
}
