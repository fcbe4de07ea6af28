// SPDX-License-Identifier: MIT
/* The table of mail: what waits in the queues of all nodes, and until when. A figure that no node has reported is null. */
/* global byId, make, note, show, table, number, counted, listed, nameOf, counterLink, usage, suffixText, line, sentence,
   shortened, causeOf, figuresOf, isAboutLimit, isPartial, hasChart, mailChart, clock */

/**
 * @typedef {{name: string, state: string, connections: ?number, connection_limit: ?number, queued: ?number,
 *   sent_per_minute: ?number, oldest_ms: ?number, empty_in_ms: ?number, opens_at: ?number, deferred_percent: ?number,
 *   rejected_percent: ?number, unreachable_percent: ?number, last_reply: ?string, last_reply_at: ?number,
 *   floods: ?boolean, outlives_queue: ?boolean}} MailRow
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
  if (row.state === "empty") return "–";
  if (row.state === "stuck") return make("b", {class: "critical"}, "stuck");
  if (row.name.startsWith("limit:pause:")) return make("b", {class: "warning"}, "paused");
  if (row.state === "closed") return row.opens_at ? `${roughly(1000 * Math.max(0, row.opens_at - clock.now))} or more` : "unknown";
  return (row.empty_in_ms ?? null) === null ? "unknown" : roughly(row.empty_in_ms) + orMore(mail);
}

/**
 * @param {string} counter
 * @returns {string} the name of its row, which adds up all options and source addresses
 */
function rowNameOf(counter) {
  const parts = counter.split(",").filter((part, i) => i === 0 || part.includes(":"));
  return parts.filter(part => !part.startsWith("address:")).join() || parts[0];
}

/**
 * @param {Mail} mail
 * @returns {MailRow[]} single senders first, and without the sum of all senders
 */
function rowsOf(mail) {
  const rank = row => Number(!row.name.includes(",sender:"));
  return mail.limits.filter(row => row.name !== "senders").sort((a, b) => rank(a) - rank(b));
}

/**
 * @param {MailRow} row
 * @param {Entry[]} trouble
 * @returns {number} 0: all is well; otherwise higher for worse: the share of its attempts that fail, and more for an alarm
 */
function troubleOf(row, trouble) {
  const entries = trouble.filter(entry => rowNameOf(entry.about) === row.name);
  const hasAlarm = row.state === "stuck" || row.floods || row.outlives_queue || entries.some(entry => entry.level !== "note");
  const isSlowed = entries.some(entry => entry.kind === "paced" || entry.kind === "blocked");
  const failed = (row.deferred_percent ?? 0) + (row.rejected_percent ?? 0) + (row.unreachable_percent ?? 0);

  if (hasAlarm) return 100 + failed;
  if (isSlowed) return Math.max(MANY_PERCENT, failed);
  return failed >= MANY_PERCENT ? failed : 0;
}

/**
 * Find the rate limits of a row. Of those for several source addresses, the fullest one stands for all.
 * @param {MailRow} row
 * @param {object} facts as from gather()
 * @returns {Array} a text and a bar for each
 */
function ratesOf(row, facts) {
  const {counters, needs} = facts.status;
  /* A limit for which mail waits is in `needs`, also if this host has no counter of it. */
  const all = [
    ...counters.filter(counter => !needs.some(need => need.counter === counter.name))
      .map(counter => ({...counter, counter: counter.name, in_use: counter.cluster_in_use, partial: isPartial(facts.status)})),
    ...needs.map(need => figuresOf(need, facts))];
  const rates = all.filter(rate => rate.seconds > 0 && rate.limit >= 0 && !rate.observed && rowNameOf(rate.counter) === row.name);

  const fullest = new Map();
  for (const rate of rates) {
    const suffix = rate.counter.split(",").at(-1);
    if (rate.in_use >= (fullest.get(suffix)?.in_use ?? 0)) fullest.set(suffix, rate);
  }
  const unitOf = suffix => suffixText(suffix.replace("node-", "")) + (suffix.startsWith("node-") ? " of this host" : "");
  return [...fullest.keys()].sort().map(suffix => usage(fullest.get(suffix), unitOf(suffix)));
}

/**
 * Say what waits under the limit with the longest queue, and whether that is all.
 * @param {Mail} mail
 * @param {Entry[]} waits for which deliveries wait, also if no mail server reports its queue
 * @returns {string}
 */
function mailSentence(mail, waits) { // eslint-disable-line no-unused-vars -- cluster.js calls it
  const [row, next] = rowsOf(mail).filter(each => each.queued > 0).sort((a, b) => b.queued - a.queued);
  const all = mail.limits.find(each => each.name === "senders")?.queued ?? 0;
  if (all > 2 * (row?.queued ?? 0)) return `${counted(all, "message")}${orMore(mail)} ${all === 1 ? "waits" : "wait"}`;
  if (!row) return waits.length > 0 ? `Mail ${nameOf(waits[0].about).mail} waits` : "No mail waits for a limit";

  const count = counted(row.queued, "message") + orMore(mail), verb = row.queued === 1 ? "waits" : "wait", {title} = nameOf(row.name);
  const what = row.name.includes(",sender:") ? `${count} of ${title} ${verb}` : `${count} ${verb} for ${title}`;
  const others = next ? "; more mail waits for other limits" : "";
  if (row.opens_at) return `${what}, until ${when(row.opens_at)}${others}`;
  return (row.empty_in_ms ? `${what}, about ${roughly(row.empty_in_ms)}${orMore(mail)}` : what) + others;
}

/**
 * @param {MailRow} row
 * @param {Entry[]} entries about its counters
 * @param {object} facts as from gather()
 * @returns {Array} its key and cells
 */
function cellsOf(row, entries, facts) {
  const {cluster, mail, needs} = facts.status;
  const figure = (n, text) => typeof n === "number" ? text(n) : "–";
  const percent = n => n >= MANY_PERCENT ? make("b", {class: "warning"}, `${n}%`) : `${n}%`;
  const need = needs.find(each => each.counter === row.name);
  const open = need ? figuresOf(need, facts) : {in_use: row.connections, limit: row.connection_limit};
  const limits = [...typeof open.in_use === "number" ? [usage(open, "connections")] : [], ...ratesOf(row, facts)];
  /* That the connections of the file are in use is what the row says anyway. */
  const isPlain = entry => entry.kind === "mail-waits" && cluster.every(node => node.state === "works") &&
    needs.some(each => each.counter === entry.about && each.seconds === 0 && each.cause === "file");
  /* A pause has an entry for its section and for each counter, so one of them says it for all. */
  const isClosed = entry => needs.some(each => each.counter === entry.about && each.limit === 0);
  const pause = entries.find(isClosed) ?? (row.state === "closed" && entries[0]);
  const cause = entry => causeOf(entry.about, facts.changes.changes) ?? causeOf(row.name, facts.changes.changes) ?? "";
  const texts = (pause ? [pause] : entries.filter(entry => !isPlain(entry)))
    .map(entry => `${sentence(entry.cost || entry.what)} ${cause(entry)}`);
  const remarks = [
    [...new Set(texts)].map(text => line("quiet", text)),
    row.state === "closed" && !pause && line("quiet", row.opens_at ? `closed until ${when(row.opens_at)}.` : "closed."),
    row.unreachable_percent > 0 && line("warning", `${row.unreachable_percent}% of the attempts could not connect.`),
    row.last_reply && line("quiet", `Last refusal, ${when(row.last_reply_at)}: “${row.last_reply}”`)];

  return [row.name, [counterLink(row.name), remarks], limits.length > 0 ? limits : "–",
    figure(row.queued, n => number(n) + orMore(mail)), figure(row.sent_per_minute, number),
    figure(row.deferred_percent, percent), figure(row.rejected_percent, percent), figure(row.oldest_ms, roughly), forecastOf(row, mail)];
}

/** @param {object} facts as from gather() */
function showMail(facts) { // eslint-disable-line no-unused-vars -- cluster.js calls it
  const {mail, mail_history: past, trouble} = facts.status;
  const entries = trouble.filter(entry => isAboutLimit(entry) && entry.kind !== "more");
  const rows = rowsOf(mail);
  for (const {kind, about} of entries) {
    const name = rowNameOf(about);
    if (!rows.some(row => row.name === name)) rows.push({name, state: kind === "mail-waits" ? "unknown" : "empty"});
  }
  rows.sort((a, b) => troubleOf(b, trouble) - troubleOf(a, trouble));
  const troubled = rows.filter(row => troubleOf(row, trouble) > 0).map(row => row.name);

  const titles = ["receiver or sender", "#in use", "#queued", "#sent/min", "#deferred", "#rejected", "#oldest", "#empty in"];
  const cells = row => cellsOf(row, entries.filter(entry => rowNameOf(entry.about) === row.name), facts);
  const uncounted = mail.uncounted_on.map(node => node || "this host");
  show("queues",
    rows.length > 0 && shortened("receivers", rows, shown => table("Mail", titles, shown.map(cells)), {always: troubled.length}),
    rows.length + uncounted.length + mail.untried === 0 && !mail.tried_only && note("No mail waits for a limit."),
    mail.tried_only && note("Mail that Exim has not tried yet is not counted."),
    (mail.left_out || rows.length >= 20 || trouble.some(entry => entry.kind === "more")) &&
      note("These are the busiest. The search under Limits finds the others."),
    mail.untried > 0 && note(`Not tried yet, so under no known limit: ${counted(mail.untried, "message")}.`),
    uncounted.length > 0 && note(`Queued mail is not counted on ${listed(uncounted)}: no mail server there reports its queue.`));

  const drawn = rows.flatMap(row => past.limits.filter(limit => limit.name === row.name && hasChart(limit)));
  byId("flow").hidden = drawn.length === 0;
  show("flows", shortened("charts", drawn, shown => make("div", {class: "charts"}, shown.map(one => mailChart(one, past.interval_ms))),
    {always: drawn.filter(one => troubled.includes(one.name)).length}));
}
