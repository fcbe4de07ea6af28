// SPDX-License-Identifier: MIT
/* The view of one row, or of a search: each limit that applies, the tightest first, with who holds it and its commands. */

/* By enum limit_state. */
const STATES = ["", "no room now, and what other hosts have used is not known yet", "holds mail on this host", "full", "closed", "stopped"];

/* Say briefly where a limit is set: without the directory, and with times as everywhere else. */
function sourceOf({section, cause, until, reply, file, line}) {
  const place = line > 0 ? `${section}, ${file.split("/").at(-1)}:${line}` : "";
  const why = {override: `Override until ${when(until)}`, reply: `Lowered until ${when(until)} by the reply “${reply}”`,
    hours: `Closed until ${when(until)}`}[cause];
  return why ? `${why}, then ${place || "the file applies again"}.` : place && `From ${place}.`;
}

/**
 * Tell apart what of a rate limit was sent, is only assumed, and is set aside.
 * @param {{sent: number, assumed: number, set_aside: number, reasons: {kind: string, why: string, until: number}[]} | undefined} quota
 * @returns {HTMLElement | false}
 */
function quotaNote(quota) {
  const because = kind => quota.reasons.filter(reason => reason.kind === kind)
    .map(({why, until}) => until > 0 ? `${why} (until ${when(until)} at most)` : why).join(", and ");
  return quota?.reasons.length > 0 && make("p", {}, `${number(quota.sent)} are known to be sent.`,
    quota.assumed > 0 && ` Only assumed: ${number(quota.assumed)}, because ${because("assumed")}.`,
    quota.set_aside > 0 && ` Set aside: up to ${number(quota.set_aside)}, because ${because("set-aside")}.`);
}

function holdersOf(limit, {cluster, segment}) {
  const programs = line("quiet", Object.entries(limit.programs ?? {}).map(([name, slots]) => `${name}: ${number(slots)}`).join(", "));
  if (!segment.clustered || limit.per_node) {
    return table("Who holds it", ["held by", "#in use", "#processes waiting"],
      [["", ["this host", programs], number(limit.in_use), number(limit.waiting)]]);
  }
  return table("Who holds it", ["held by", "#in use", "#may have", "#wants", "state"], limit.holders.nodes.map(node => {
    const state = cluster.find(each => each.name === node.name)?.state ?? "works", heard = ["this node", "connected"].includes(node.state);
    return [node.name, [node.name, node.name === segment.node && programs],
      ...[node.in_use, node.share, node.wants].map(n => heard ? number(n) : "–"),
      state !== "works" ? make("span", {class: state === "down" ? "critical" : "warning"}, state) : !heard && "not heard here"];
  }));
}

function commandsOf({commands: {raise, lower, end}, section, counter}) {
  const offer = (words, {command, wide}) => offered(command, words, wide && `, for all that ${section} counts`, ": ");
  const isOne = !lower || raise?.command === lower.command;
  return [end && offer("To return to the limit of the file", {command: end}),
    raise ? offer(isOne ? "To change it" : "To raise it", raise) : !end && note("Only its file can raise it."),
    !isOne && offer(counter.startsWith("address:") ? "To lower it, for all source addresses together" : "To lower it", lower)];
}

function limitCard(limit, status) {
  const {title, rest} = nameOf(limit.counter);
  const entry = status.trouble.find(each => each.kind === "mail-waits" && each.about === limit.counter);
  return make("section", {class: "card limit", "data-key": limit.counter},
    make("h2", {}, title, " ", make("span", {class: "quiet"}, rest)),
    make("p", {}, limit.state > 0 && make("b", {class: limit.state > 1 ? "critical" : "warning"}, `${capital(STATES[limit.state])}: `),
      limit.observed && "Only observed: ", usageOf(limit, status)),
    entry && make("p", {}, `Mail waits since ${when(entry.since)}: ${sentence(entry.cost)}`),
    quotaNote(limit.holders.quota), note(sourceOf(limit)), holdersOf(limit, status), commandsOf(limit));
}

function limitCards(status) {
  const {limits, rows, domain, explain} = status, sender = rows.find(row => row.role === "applies")?.sender;
  return [sender && make("p", {}, make("a", {href: addressOf({sender})}, "All limits of this sender")),
    domain && make("p", {}, `This page cannot see the MX hosts of ${domain}, or a relay that takes its mail. Their limits apply, too.`),
    limits.map(limit => limitCard(limit, status)),
    limits.some(limit => limit.commands.raise || limit.commands.lower) &&
      note("Replace NUMBER with the new limit. 0 stops the mail, which stays in the queue."),
    explain && offered(explain, domain ? "For the whole answer: " : "For more about it: ")];
}

function verdictOf({verdict, domain}, asked) {
  const {mail} = nameOf(domain ? `domain:${domain}` : asked);
  return {paused: `Mail ${mail} is paused`, stopped: `Mail ${mail} is stopped`, closed: `Mail ${mail} waits for its sending hours`,
    "paused unless relayed": `Mail ${mail} is paused, unless a relay takes it`,
    waits: `Mail ${mail} waits`, full: `Mail ${mail} would wait: its limit is full`, "held here": `Mail ${mail} would wait on this host`,
    "may wait": `Mail ${mail} may wait: other limits are full`, unknown: `This page cannot tell whether mail ${mail} waits`,
    room: `Mail ${mail} has room under these limits`, none: `This page knows of no limit on mail ${mail}`}[verdict.mail];
}
