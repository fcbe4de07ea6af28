// SPDX-License-Identifier: MIT
/* The overview, and the sections that other views share with it. The bridge gives the verdict: the page has no rules for that. */

function titleOfHold({kind, what, about, may_be_bypassed: isUnsure}) {
  if (kind === "stop") return `STOPPED: mail ${nameOf(about).mail}`;
  return isUnsure ? `Paused, unless a relay takes it: mail ${nameOf(about).mail}` : what;
}

function holdCard(hold) {
  const {rest, byRoute} = nameOf(hold.about);
  return make("li", {class: "card", "data-level": "warning", "data-key": hold.about},
    make("p", {}, make("b", {}, make("a", {href: addressOf({counter: hold.about})}, titleOfHold(hold))),
      hold.kind === "stop" && rest && ` (${rest})`, ` ${hold.cost}`), adviceOf(hold),
    byRoute && note("Mail that a host sends through a relay can still leave; “slotshare status” on that host says so."));
}

function headlineOf(status) {
  const {verdict: {worst}, holds, trouble} = status;
  const more = n => n > 1 ? ` (and ${n - 1} more)` : "";
  const alarm = worst && `${LEVELS[worst.level]}: ${worst.what}${more(trouble.filter(entry => entry.level !== "note").length)}`;
  if (holds.length > 0) return `${titleOfHold(holds[0])}${more(holds.length)}${alarm ? `. ${alarm}` : ""}`;
  return alarm ?? `OK. ${mailSentence(status)}`;
}

function nodeTable({cluster, segment}) {
  const roles = {coordinator: ", divides the limits", witness: ", only votes"};
  return table("Hosts", ["host", "state", "#connections", "#slots wanted", "no contact with"], cluster.map(node => [
    node.name, [node.name, node.name === segment.node && make("span", {class: "quiet"}, " serves this page")],
    node.state === "down" ? make("b", {class: "critical"}, "down", node.since > 0 && ` since ${when(node.since)}`)
      : make("span", {class: node.state === "works" ? "" : "warning"}, node.state === "no session" ? "sends only slowly" : node.state, roles[node.role]),
    number(node.connections), number(node.wants), node.unheard.join(", ")]));
}

function changeTable({left_out: unsent, error}, changes) {
  return error ? note(error) : changes.length > 0 && shortened("changes", changes, shown =>
    table("Changes", ["when", "who", "what", "state"], shown.map(change => [keyOfChange(change), when(change.at),
      authorOf(change), [deedOf(change), line("quiet", reasonOf(change))], stateOf(change)])), {unsent});
}

function todayTable({counters, since, error}, isWanted) {
  const full = counters.filter(counter => counter.full_s > 0 && isWanted(counter.name)).sort((a, b) => b.full_s - a.full_s);
  const least = counters.length >= 1000 ? "At least " : ""; /* the bridge keeps no more */
  return error ? note(error) : full.length > 0 && [note(`${least}${counted(full.length, "limit")} ${full.length === 1 ? "was" : "were"} ` +
    `full since ${when(since)}${since > startOfDay(0) ? ", when the history of this host begins" : ""}.`),
  shortened("full limits", full, shown => table("Full today",
    ["receiver", "#full for", "#from this host", "#longest wait of a process"], shown.map(c => [c.name,
      /,sender:\*(,|$)/.test(c.name) ? ["any sender ", make("span", {class: "quiet"}, nameOf(c.name).rest)] : counterLink(c.name),
      duration(c.full_s), counted(c.sent, /[,-](message|recipient)s$/.test(c.name) ? "message" : "connection"),
      c.longest_wait_ms > 0 ? duration(c.longest_wait_ms / 1000) : "–"])))];
}

function counterTable(status) {
  const remark = c => c.observed ? `only observed: would have refused ${number(c.would_refuse)}` : c.lowered ? "lowered by a reply"
    : c.cause === "override" ? "override" : c.limit < 0 ? "no limit" : "";
  return status.counters.length === 0 ? note("This host has no slots in use.")
    : shortened("limits", status.counters, shown => table("Limits",
      ["receiver", "remark", "#in use", "#on this host", "#its share", "#processes waiting here"],
      shown.map(c => [c.name, counterLink(c.name), remark(c), usage({...c, in_use: c.cluster_in_use, partial: isPartial(status)}),
        number(c.in_use), number(c.share), number(c.waiting)])), {unsent: status.left_out});
}

function showEvents({events}) {
  const wanted = events.filter(event => byId("grants").checked || event.event !== "share_set").reverse();
  show("events", byId("log").open && shortened("events", wanted, shown => table("Log", ["time", "event", "details"],
    shown.map(e => [e.number, `${when(e.time_ms / 1000)}:${String(Math.floor(e.time_ms / 1000) % 60).padStart(2, "0")}`,
      [e.event, line({error: "critical", warning: "warning"}[e.level] ?? "quiet", e.level)], e.text]))));
}

/* Show what is particular to a view. Return its first sentence. */
function showSubject(facts) {
  const {kind, name, status, senders: answer} = facts;
  const isMeant = sender => kind === "sender" || sender.known;
  const senders = kind === "overview" ? [] : answer.senders.filter(isMeant);
  const isDomain = kind === "find" && isFoundDomain(status, senders.length > 0);
  const hasLimits = kind === "counter" || isDomain;
  show("sender", kind !== "overview" && senderView({...answer, senders}));
  show("limits", hasLimits ? limitCards(status) : kind === "find" && offerOfDomain(status));
  showMail(facts, hasLimits ? ["applies", "matches", "may apply"] : kind === "sender" ? [] : ["matches"]);

  if (kind === "overview") return headlineOf(status);
  if (hasLimits) return verdictOf(status, name);
  return senders.map(senderHeadline).join("; ") || foundHeadline(name, status, answer);
}

/* Show a view. Return its first sentence, and the level of that. */
function showView(facts) {
  const {kind, status, changes, today, senders} = facts, {segment, cluster, zone, trouble, limits} = status;
  const isAll = kind === "overview", text = showSubject(facts), holds = kind === "sender" ? [] : status.holds;
  const todo = trouble.filter(entry => entry.level !== "note");
  const notes = trouble.filter(entry => isAll && entry.level === "note" && entry.kind !== "pause" && !isAboutLimit(entry));
  const isWanted = (counter, section) => isAll || limits.some(limit => limit.counter === counter || section?.startsWith(limit.section));

  document.querySelector("main").hidden = false;
  byId("back").hidden = isAll;
  byId("log").hidden = !isAll;
  show("product", make("b", {}, "slotshare"), ` on ${segment.node || location.hostname}`);
  show("facts", `${segment.clustered ? "All hosts" : "This host"}, ${when(clock.now)} ${zone.name}`, isAll &&
    `, ${counted(segment.clustered ? sum(cluster.map(node => node.connections)) : segment.slots_used, "connection")} open`);
  show("holds", holds.length > 0 && shortened("pauses", holds, shown => make("ul", {class: "tasks", role: "list"}, shown.map(holdCard))));
  showSection("tasks", todo.length > 0 && tasks(todo));
  show("notes", notes.length > 0 && shortened("notes", notes, tasks));
  showSection("senders", isAll && (senders.senders.length > 0 || senders.error) && senderList(senders));
  showSection("nodes", isAll && segment.clustered && nodeTable(status));
  showSection("changes", changeTable(changes, changes.changes.filter(change => isWanted(change.counter, change.of))));
  showSection("today", todayTable(today, isWanted));
  showSection("counters", isAll && counterTable(status));
  showEvents(status);

  const sections = {"to-do": `To do (${todo.length})`, "all-mail": "Mail", "top-senders": "Senders", "all-nodes": "Hosts",
    "last-changes": "Changes", "full-today": "Full today", "all-limits": "Limits"};
  show("sections", Object.keys(sections).filter(id => isAll && !byId(id).parentNode.hidden)
    .map(id => make("a", {href: `#${id}`}, sections[id])));
  return [text, kind === "sender" ? "" : status.verdict.level];
}
