// SPDX-License-Identifier: MIT
/* The page of the whole cluster. What is wrong comes from the bridge's list: the page has no rules for that. */

const ofKind = (status, kind) => status.trouble.filter(entry => entry.kind === kind);

/* Return the verdict, and its level. */
function verdictOf(status) {
  const alarms = status.trouble.filter(entry => entry.level !== "note");
  const worst = alarms.find(entry => entry.level === "critical") ?? alarms[0] ?? ofKind(status, "blocked")[0];
  const pauses = ofKind(status, "pause");
  if (pauses.length > 0) {
    const more = pauses.length > 1 ? ` (and ${pauses.length - 1} more)` : "";
    return [`${pauses[0].what}${more}${worst ? `. ${LEVELS[worst.level]}: ${worst.what}` : ""}`, worst?.level === "critical" ? "critical" : "warning"];
  }
  if (!worst) return [`OK. ${mailSentence(status.mail, ofKind(status, "mail-waits"))}`, "ok"];
  return [`${LEVELS[worst.level]}: ${worst.what}${alarms.length > 1 ? ` (and ${alarms.length - 1} more)` : ""}`, worst.level];
}

function showNodes({cluster, segment}) {
  byId("clustered").hidden = !segment.clustered;
  const roles = {coordinator: ", divides the limits", witness: ", only votes"};
  show("nodes", table("Hosts", ["host", "state", "#connections", "#slots wanted", "no contact with"], cluster.map(node => [
    node.name, [node.name, node.name === segment.node && make("span", {class: "quiet"}, " serves this page")],
    node.state === "down" ? make("b", {class: "critical"}, "down", node.since > 0 && ` since ${when(node.since)}`)
      : make("span", {class: node.state === "works" ? "" : "warning"}, node.state === "no session" ? "lacks contact" : node.state, roles[node.role]),
    number(node.connections), number(node.wants), node.unheard.join(", ")])));
}

function showChanges({changes, left_out: unsent, error}) {
  byId("changes").parentNode.hidden = changes.length === 0 && !error;
  show("changes", error ? note(error) : shortened("changes", changes, shown =>
    table("Changes", ["when", "who", "what", "state"], shown.map(change => [keyOfChange(change), when(change.at),
      authorOf(change), [deedOf(change), line("quiet", reasonOf(change))], stateOf(change)])), {unsent}));
}

function showToday({counters, since, error}) {
  const full = counters.filter(counter => counter.full_s > 0).sort((a, b) => b.full_s - a.full_s);
  const least = counters.length >= 1000 ? "At least " : ""; /* the bridge keeps no more */
  byId("today").parentNode.hidden = full.length === 0 && !error;
  show("today", note(error ?? `${least}${counted(full.length, "limit")} ${full.length === 1 ? "was" : "were"} full since ` +
    `${when(since)}${since > startOfDay(0) ? ", when the history of this host begins" : ""}.`),
  full.length > 0 && shortened("full limits", full, shown => table("Full today",
    ["receiver", "#full for", "#from this host", "#longest wait of a process"], shown.map(c => [c.name, counterLink(c.name),
      duration(c.full_s), counted(c.sent, /[,-](message|recipient)s$/.exec(c.name)?.[1] ?? "connection"),
      c.longest_wait_ms > 0 ? duration(c.longest_wait_ms / 1000) : "–"]))));
}

function showCounters(status) {
  const find = byId("find").value.trim();
  const remark = c => c.observed ? `only observed: would have refused ${number(c.would_refuse)}` : c.lowered ? "lowered by a reply"
    : c.cause === "override" ? "override" : c.limit < 0 ? "no limit" : "";
  show("counters", find && note(make("a", {href: addressOf(find)}, `Show the limits of ${find}`)),
    status.counters.length === 0 ? note(find ? "This host has no such counter." : "This host has no slots in use.")
      : shortened("limits", status.counters, shown => table("Limits",
        ["receiver", "remark", "#in use", "#on this host", "#its share", "#processes waiting here"],
        shown.map(c => [c.name, counterLink(c.name), remark(c), usage({...c, in_use: c.cluster_in_use, partial: isPartial(status)}),
          number(c.in_use), number(c.share), number(c.waiting)])), {unsent: status.left_out}),
    note(status.left_out > 0 && "Type a part of a name to find the others. ",
      status.idle > 0 && `${counted(status.idle, "idle counter")} can be found by name.`));
}

function showEvents({events}) {
  const wanted = events.filter(event => byId("grants").checked || event.event !== "share_set").reverse();
  show("events", byId("log").open && shortened("events", wanted, shown => table("Log", ["time", "event", "details"],
    shown.map(e => [e.number, `${when(e.time_ms / 1000)}:${String(Math.floor(e.time_ms / 1000) % 60).padStart(2, "0")}`,
      [e.event, line({error: "critical", warning: "warning"}[e.level] ?? "quiet", e.level)], e.text]))));
}

/* Show the page. Return its verdict. */
function showCluster(facts) {
  const {status} = facts;
  const todo = status.trouble.filter(entry => entry.level !== "note");
  const notes = status.trouble.filter(entry => entry.level === "note" && !isAboutLimit(entry));
  byId("alarms").hidden = todo.length === 0;
  show("tasks", tasks(todo));
  show("notes", notes.length > 0 && shortened("notes", notes, tasks));
  showMail(facts);
  showNodes(status);
  showChanges(facts.changes);
  showToday(facts.today);
  showCounters(status);
  showEvents(status);
  const sections = {"to-do": `To do (${todo.length})`, "all-mail": "Mail", "all-nodes": "Hosts", "last-changes": "Changes",
    "full-today": "Full today", "all-limits": "Limits"};
  show("sections", Object.keys(sections).filter(id => !byId(id).parentNode.hidden).map(id => make("a", {href: `#${id}`}, sections[id])));
  return verdictOf(status);
}
