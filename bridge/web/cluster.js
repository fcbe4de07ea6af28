// SPDX-License-Identifier: MIT
/* The page of the whole cluster. What is wrong comes from the bridge's list: the page has no rules for that. */

const ofKind = (status, kind) => status.trouble.filter(entry => entry.kind === kind);

function firstSentence(status) {
  const waits = ofKind(status, "mail-waits"), down = ofKind(status, "down");
  const others = status.trouble.filter(entry => !isAboutLimit(entry) && entry.kind !== "down" && entry.level !== "note");
  const more = ofKind(status, "more").length > 0 ? "at least " : "";
  return listed([
    mailSentence(status.mail) || (waits.length === 0 ? "No mail waits for a limit"
      : waits.length === 1 ? `Mail ${nameOf(waits[0].about).mail} waits` : `Mail waits for ${more}${waits.length} limits`),
    down.length > 0 && `${down.length} of ${status.members.length} hosts ${down.length === 1 ? "is" : "are"} down`,
    others.length > 0 && `there ${others.length === 1 ? "is" : "are"} ${counted(others.length, down.length > 0 ? "more thing" : "thing")} to do`,
    down.length + others.length === 0 && "there is nothing to repair",
  ].filter(Boolean));
}

/* Count the connections that this node has refused in the last minute; -1: unknown. */
function refusedLately(status, counter) {
  const series = status.history.counters[counter];
  return series ? sum(series.refused.slice(-60000 / status.history.interval_ms)) : -1;
}

function showWaits(facts) {
  const {status, changes, today} = facts;
  const use = counter => status.needs.filter(need => need.counter === counter).slice(0, 1).map(need => usage(figuresOf(need, facts)));
  const full = new Map(today.counters.map(counter => [counter.name, counter.full_s]));
  const entries = [...ofKind(status, "mail-waits"), ...ofKind(status, "override")];
  const rows = entries.map(entry => [[entry.kind, entry.about], counterLink(entry.about),
    [entry.level !== "note" && make("b", {class: entry.level}, `${LEVELS[entry.level]}: `),
      entry.kind === "override" ? "No mail waits. " : entry.since > 0 && `Since ${when(entry.since)}: `,
      sentence(entry.cost || entry.what), line("quiet", causeOf(entry.about, changes.changes))],
    use(entry.about), entry.wait_ms > 0 ? duration(entry.wait_ms / 1000) : "–", number(refusedLately(status, entry.about)),
    full.get(entry.about) > 0 ? duration(full.get(entry.about)) : "–"]);
  show("waits", rows.length === 0 ? note(mailSentence(status.mail) ? "No delivery waits for a slot now. The queued mail is above." : "No limit holds mail back.") : table("What waits",
    ["receiver", "why, and until when", "#in use", "#longest wait of a process", "#delays here per minute", "#full today"], rows),
  ofKind(status, "more").map(entry => note(sentence(entry.text))));
}

function showNodes({cluster, segment}) {
  byId("clustered").hidden = !segment.clustered;
  const roles = {coordinator: ", divides the limits", witness: ", only votes"};
  show("nodes", table("Hosts", ["host", "state", "#connections", "#slots wanted", "does not hear"], cluster.map(node => [
    node.name, [node.name, node.name === segment.node && make("span", {class: "quiet"}, " serves this page")],
    node.state === "down" ? make("b", {class: "critical"}, "down", node.since > 0 && ` since ${when(node.since)}`)
      : make("span", {class: node.state === "works" ? "" : "warning"}, node.state === "no session" ? "lacks contact" : node.state, roles[node.role]),
    number(node.connections), number(node.wants), node.unheard.join(", ")])));
}

function showChanges({changes, left_out: unsent, error}) {
  show("changes", changes.length === 0 ? note(error ?? "None.") : shortened("changes", changes, shown =>
    table("Changes", ["when", "who", "what", "state"], shown.map(change => [keyOfChange(change), when(change.at),
      authorOf(change), [deedOf(change), line("quiet", reasonOf(change))], stateOf(change)])), unsent));
}

function showToday({counters, since, error}) {
  const full = counters.filter(counter => counter.full_s > 0).sort((a, b) => b.full_s - a.full_s);
  const least = counters.length >= 1000 ? "At least " : ""; /* the bridge keeps no more */
  show("today", note(error ?? `${least}${counted(full.length, "limit")} ${full.length === 1 ? "was" : "were"} full since ` +
    `${when(since)}${since > startOfDay(0) ? ", when the history of this host begins" : ""}.`),
  full.length > 0 && shortened("full limits", full, shown => table("Full today",
    ["receiver", "#full for", "#from this host", "#delays here", "#longest wait of a process"], shown.map(c => [c.name, counterLink(c.name),
      duration(c.full_s), counted(c.sent, /[,-](message|recipient)s$/.exec(c.name)?.[1] ?? "connection"),
      number(c.refused), c.longest_wait_ms > 0 ? duration(c.longest_wait_ms / 1000) : "–"]))));
}

function showCounters(status) {
  const find = byId("find").value.trim();
  const remark = c => c.observed ? `only observed: would have refused ${number(c.would_refuse)}` : c.lowered ? "lowered by a reply"
    : c.cause === "override" ? "override" : c.limit < 0 ? "no limit" : "";
  show("counters", find && note(make("a", {href: addressOf(find)}, `Show the limits of ${find}`)),
    status.counters.length === 0 ? note(find ? "This host has no such counter." : "This host has no slots in use.")
      : shortened("limits", status.counters, shown => table("Limits",
        ["receiver", "remark", "#in use", "#on this host", "#its share", "#processes waiting here", "#delays here per minute"],
        shown.map(c => [c.name, counterLink(c.name), remark(c), usage({...c, in_use: c.cluster_in_use, partial: isPartial(status)}),
          number(c.in_use), number(c.share), number(c.waiting), number(refusedLately(status, c.name))])), status.left_out),
    note(status.left_out > 0 && "Type a part of a name to find the others. ",
      status.idle > 0 && `${counted(status.idle, "idle counter")} can be found by name.`));
}

function showEvents({events}) {
  const wanted = events.filter(event => byId("grants").checked || event.event !== "share_set").reverse();
  show("events", byId("log").open && shortened("events", wanted, shown => table("Log", ["time", "event", "details"],
    shown.map(e => [e.number, `${when(e.time_ms / 1000)}:${String(Math.floor(e.time_ms / 1000) % 60).padStart(2, "0")}`,
      [e.event, line({error: "critical", warning: "warning"}[e.level] ?? "quiet", e.level)], e.text]))));
}

/* Show the page. Return its first sentence. */
function showCluster(facts) {
  const {status} = facts;
  const todo = status.trouble.filter(entry => !isAboutLimit(entry));
  show("sections", [["all-mail", "Mail"], ["to-do", `To do (${todo.length})`], ["what-waits", `What waits (${ofKind(status, "mail-waits").length})`],
    status.segment.clustered && ["all-nodes", "Hosts"], ["last-changes", "Changes"], ["full-today", "Full today"],
    ["all-limits", "Limits"]].filter(Boolean).map(([id, text]) => make("a", {href: `#${id}`}, text)));
  show("tasks", todo.length > 0 ? tasks(todo) : note("Nothing."));
  showMail(status.mail, status.mail_history);
  showWaits(facts);
  showNodes(status);
  showChanges(facts.changes);
  showToday(facts.today);
  showCounters(status);
  showEvents(status);
  return firstSentence(status);
}
