// SPDX-License-Identifier: MIT
/* The table of mail: what waits in the queues of all nodes, and until when. A figure that no node has reported is null. */
/* global note, make, showSection, table, number, counted, listed, nameOf, counterLink, usage, usageOf, line, sentence,
   shortened, causeOf, isAboutLimit, hasChart, mailChart, clock, duration */

/**
 * @typedef {{name: string, state: string, connections: ?number, connection_limit: ?number, queued: ?number,
 *   sent_per_minute: ?number, oldest_ms: ?number, empty_in_ms: ?number, opens_at: ?number, deferred_percent: ?number,
 *   rejected_percent: ?number, unreachable_percent: ?number, last_reply: ?string, last_reply_at: ?number,
 *   floods: ?boolean, outlives_queue: ?boolean, role: string, sender?: string, entries: Entry[], hold?: Entry,
 *   limits: object[]}} MailRow its limits begin with the tightest
 * @typedef {{kind: string, level: string, about: string, what: string, cost: string}} Entry of the list of what is wrong
 * @typedef {{limits: MailRow[], untried: number, uncounted_on: string[], left_out: boolean, tried_only: boolean}} Mail
 */

/* From this share of the attempts, failures stand out. Ordinary mail has a few. */
const MANY_PERCENT = 10;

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
  if (row.hold && row.state !== "queued") return make("b", {class: "warning"}, row.hold.kind === "stop" ? "stopped" : "paused");
  if (row.state === "empty") return "–";
  if (row.state === "stuck") return make("b", {class: "critical"}, "stuck");
  if (row.state === "closed") return row.opens_at ? `${roughly(1000 * Math.max(0, row.opens_at - clock.now))} or more` : "unknown";
  return (row.empty_in_ms ?? null) === null ? "unknown" : roughly(row.empty_in_ms) + orMore(mail);
}

/**
 * @param {object} status
 * @returns {MailRow[]} with the figures that the hosts have reported; single senders first
 */
function rowsOf(status) {
  const unreported = row => ({state: row.entries.some(entry => entry.kind === "mail-waits") ? "unknown" : "empty"});
  return status.rows.flatMap(row => (row.reported.length > 0 ? row.reported : [unreported(row)]).map(figures => ({...row, ...figures})))
    .sort((a, b) => Number(!a.sender) - Number(!b.sender));
}

/**
 * @param {MailRow} row
 * @returns {number} 0: all is well; otherwise higher for worse: the share of its attempts that fail, and more for an alarm
 */
function troubleOf(row) {
  const {entries} = row;
  const hasAlarm = row.state === "stuck" || row.floods || row.outlives_queue || entries.some(entry => entry.level !== "note");
  const isSlowed = entries.some(entry => entry.kind === "paced" || entry.kind === "blocked");
  const failed = (row.deferred_percent ?? 0) + (row.rejected_percent ?? 0) + (row.unreachable_percent ?? 0);

  if (hasAlarm) return 100 + failed;
  if (isSlowed) return Math.max(MANY_PERCENT, failed);
  return failed >= MANY_PERCENT ? failed : 0;
}

/**
 * Say what waits under the limit with the longest queue, and whether that is all.
 * @param {object} status
 * @returns {string}
 */
function mailSentence(status) { // eslint-disable-line no-unused-vars -- cluster.js calls it
  const {mail} = status, waits = status.trouble.filter(entry => entry.kind === "mail-waits");
  const [row, next] = rowsOf(status).filter(each => each.queued > 0).sort((a, b) => b.queued - a.queued);
  const all = mail.limits.find(each => each.name === "senders")?.queued ?? 0;
  if (all > 2 * (row?.queued ?? 0)) return `${counted(all, "message")}${orMore(mail)} ${all === 1 ? "waits" : "wait"}`;
  if (!row) return waits.length > 0 ? `Mail ${nameOf(waits[0].about).mail} waits` : "No mail waits for a limit";

  const count = counted(row.queued, "message") + orMore(mail), verb = row.queued === 1 ? "waits" : "wait", {title} = nameOf(row.name);
  const what = row.sender ? `${count} of ${title} ${verb}` : `${count} ${verb} for ${title}`;
  const others = next ? "; more mail waits for other limits" : "";
  if (row.opens_at) return `${what}, until ${when(row.opens_at)}${others}`;
  return (row.empty_in_ms ? `${what}, about ${roughly(row.empty_in_ms)}${orMore(mail)}` : what) + others;
}

/**
 * @param {MailRow} row
 * @param {object} facts as from gather()
 * @returns {Array} its key and cells
 */
function cellsOf(row, {status, changes: {changes}}) {
  const {cluster, mail} = status;
  const figure = (n, text) => typeof n === "number" ? text(n) : "–";
  const percent = n => n >= MANY_PERCENT ? make("b", {class: "warning"}, `${n}%`) : `${n}%`;

  /* Reported connections add up all source addresses. Of other limits, the tightest address stands for all. */
  const hasSum = typeof row.connections === "number" && typeof row.sent_per_minute === "number";
  const kindOf = limit => `${limit.unit} ${limit.per_node} ${limit.seconds}`;
  const shown = row.limits.filter((limit, i) => !(hasSum && limit.seconds === 0) && !limit.observed &&
    row.limits.findIndex(other => kindOf(other) === kindOf(limit)) === i);
  const limits = shown.map(limit => usageOf(limit, status));
  if (hasSum) limits.splice(row.limits[0]?.seconds > 0 ? 1 : 0, 0, usage({in_use: row.connections, limit: row.connection_limit}, "connections"));

  /* That the connections of the file are in use is what the row says anyway. */
  const isPlain = entry => entry.kind === "mail-waits" && cluster.every(node => node.state === "works") &&
    row.limits.some(limit => limit.counter === entry.about && limit.seconds === 0 && limit.cause === "file");
  const texts = row.hold ? [sentence(row.hold.cost)] : row.entries.filter(entry => isAboutLimit(entry) && !isPlain(entry))
    .map(entry => `${sentence(entry.cost || entry.what)} ${causeOf(entry.about, changes) ?? causeOf(row.name, changes) ?? ""}`);
  const remarks = [
    [...new Set(texts)].map(text => line("quiet", text)),
    row.state === "closed" && texts.length === 0 && line("quiet", row.opens_at ? `closed until ${when(row.opens_at)}.` : "closed."),
    row.unreachable_percent > 0 && line("warning", `${row.unreachable_percent}% of the attempts could not connect.`),
    row.last_reply && line("quiet", `Last refusal, ${when(row.last_reply_at)}: “${row.last_reply}”`)];

  return [row.name, [counterLink(row.name), remarks], limits.length > 0 && row.hold?.kind !== "pause" ? limits : "–",
    figure(row.queued, n => number(n) + orMore(mail)), figure(row.sent_per_minute, number),
    figure(row.deferred_percent, percent), figure(row.rejected_percent, percent), figure(row.oldest_ms, ms => duration(ms / 1000)),
    forecastOf(row, mail)];
}

/**
 * @param {object} facts as from gather()
 * @param {string[]} roles of the rows to show
 */
function showMail(facts, roles) { // eslint-disable-line no-unused-vars -- cluster.js calls it
  const {mail, mail_history: past, trouble, finds_more: findsMore} = facts.status, isAll = facts.kind === "overview";
  const all = rowsOf(facts.status).filter(row => roles.includes(row.role)).sort((a, b) => troubleOf(b) - troubleOf(a));
  const rows = all.filter(row => row.role === "matches" || (row.role === "applies" && row.reported.length > 0));
  const others = all.filter(row => row.role === "may apply");
  const troubled = rows.filter(row => troubleOf(row) > 0).map(row => row.name);

  const titles = ["receiver or sender", "#in use", "#queued", "#sent/min", "#deferred", "#rejected", "#oldest", "#empty in"];
  const draw = shown => table("Mail", titles, shown.map(row => cellsOf(row, facts)));
  const uncounted = mail.uncounted_on.map(node => node || "this host");
  showSection("queues", (isAll || rows.length > 0) && [
    rows.length > 0 && shortened("receivers", rows, draw, {always: troubled.length}),
    rows.length + uncounted.length + mail.untried === 0 && !mail.tried_only && note("No mail waits for a limit."),
    mail.tried_only && note("Mail that Exim has not tried yet is not counted."),
    (isAll ? mail.left_out || rows.length >= 20 || trouble.some(entry => entry.kind === "more") : findsMore) &&
      note("There are more. The search finds each by a part of its name."),
    mail.untried > 0 && note(`Not tried yet, so under no known limit: ${counted(mail.untried, "message")}.`),
    uncounted.length > 0 && note(`Queued mail is not counted on ${listed(uncounted)}: no mail server there reports its queue.`)]);
  showSection("others", others.length > 0 && shortened("other limits", others, draw));

  const drawn = rows.flatMap(row => past.limits.filter(limit => limit.name === row.name && hasChart(limit)));
  showSection("flows", drawn.length > 0 &&
    shortened("charts", drawn, shown => make("div", {class: "charts"}, shown.map(one => mailChart(one, past.interval_ms))),
      {always: drawn.filter(one => troubled.includes(one.name)).length}));
}
