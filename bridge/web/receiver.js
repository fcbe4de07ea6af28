// SPDX-License-Identifier: MIT
/* The page of one receiver, and the command that changes its limit. `limit` is the first of status.needs. */

/* ---- the command ---- */

/* Quote a word for a shell. Hidden characters are written as numbers, so that the reader sees all that is copied. */
function quoted(word) {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  if (clean(word) === word) return `'${word.replaceAll("'", "'\\''")}'`;
  return `"$(printf '${[...new TextEncoder().encode(word)].map(byte => `\\${byte.toString(8).padStart(3, "0")}`).join("")}')"`;
}

/* Choose the options that name a limit in `slotshare override`; null: none can. `wide`: they change other counters, too. */
function targetOf(limit, aboveSection) {
  const own = Object.entries(limit.names);
  const section = Object.entries(limit.section_names);
  const isPart = "limit" in limit.names && own.length > 1;
  /* One counter of a [limit] can only be lowered. A rate keeps the window of its section, so it needs that section. */
  const alone = isPart ? !aboveSection : own.length > 0 && limit.seconds === 0;
  if (!isShared(limit) && !(isPart && alone)) return null;
  const names = alone ? own : section.length > 0 ? section : [["scope", "global"]];
  const rate = limit.seconds > 0 ? [["rate", limit.unit]] : [];
  return {options: [...names, ...rate], isPart, wide: own.length > 0 && String(names) !== String(own)};
}

function commandOf(segment, words, options = []) {
  const folder = segment.path.replace(/\/[^/]*$/, "");
  const place = [segment.name !== "slotshare" && ["name", segment.name], folder !== "/run/slotshare" && ["directory", folder]];
  return [...words,
    ...[...options, ...place].filter(option => option?.[1]).map(([name, value]) => `--${name} ${quoted(value)}`)].join(" ");
}

/* Say what the command will do. `to`: the new limit; undefined: that of the file */
function effectOf(facts, target, to, hours) {
  const {status} = facts, [limit] = status.needs;
  const used = figuresOf(limit, facts).in_use, down = ofKind(status, "down").map(entry => entry.node);
  const raises = to === undefined || (limit.limit >= 0 && to > limit.limit);
  const things = limit.seconds === 0 ? "open connection" :
    {connections: "new connection", messages: "message", recipients: "recipient"}[limit.unit];
  const who = !status.segment.clustered ? "This host has" : isShared(limit) ? "All hosts together have" : "Each host has";
  const [differs] = ofKind(status, "files-differ");
  return [
    target.wide && `This changes ${limit.section} for every receiver that it counts.`,
    to === undefined ? "The limit of the file applies again." : to === 0 ? `No ${things.replace("open", "new")} begins from now on. The mail stays in the queues.`
      : `${who} ${raises ? "up to" : "at most"} ${counted(to, things)}${windowText(limit.seconds)}${raises ? "" : " from now on"}.`,
    limit.seconds === 0 && used > to && `${number(used)} are open now. None is cut, and ${to > 0 ? "the next begins when fewer " +
      `than ${number(to)} are left` : "workers end them"}.`,
    to !== undefined && raises && "Ask the receiver first.",
    to !== undefined && raises && !target.wide && target.isPart && `A number above that of ${limit.section} is refused.`,
    to !== undefined && `This lasts until ${when(clock.now + 3600 * hours)}. Then the limit of the file applies again.`,
    differs && `${raises ? "A higher limit" : "That end"} waits while ${differs.what}.`,
    down.length > 0 && `${listed(down)} ${down.length === 1 ? "gets" : "get"} the change when back.`,
  ].filter(Boolean).join(" ");
}

/* The counter for which the form has its first values. */
let formIsOf = "";

function showForm(facts) {
  const {segment, needs: [limit]} = facts.status;
  const form = byId("change"), field = form.elements;
  if (formIsOf !== limit.counter) {
    formIsOf = limit.counter;
    form.reset();
    field.limit.value = limit.limit < 0 ? 10 : Math.max(1, Math.floor(limit.limit / 2));
  }
  const cause = facts.changes.changes.find(c => isTemporary(c) && isChangeOf(limit, c));
  const clears = field.deed.value === "clear";
  byId("may-clear").hidden = !cause && !clears;
  field.hours.disabled = clears;
  const to = clears ? undefined : field.deed.value === "stop" ? 0 : field.limit.valueAsNumber;
  /* A counter that was lowered by itself rises by itself. */
  const target = targetOf(limit, cause?.counter !== limit.counter && (clears || (limit.limit >= 0 && to > limit.limit)));
  const reason = field.reason.value.trim();
  const problem = !target ? `Each host has this limit by itself, so an override cannot ${"limit" in limit.names ? "raise" : "change"} ` +
      `it. Change ${limit.source}, and run slotshare reload.`
    : field.deed.value === "set" && !field.limit.validity.valid ? "Enter a whole number from 1 to 1,000,000."
      : new TextEncoder().encode(reason).length > 120 ? "Shorten the reason to 120 bytes." : "";
  byId("choices").hidden = !targetOf(limit, false);
  show("subject", nameOf(limit.counter).title, `, now ${limit.limit < 0 ? "unlimited" : number(limit.limit) + windowText(limit.seconds)}`);
  show("happens", problem || [make("b", {}, "What happens: "), effectOf(facts, target, to, field.hours.value)]);
  show("command", !problem && [copyable(commandOf(segment, ["slotshare override", ...clears ? ["clear"] : ["set", to]],
    [...target.options, !clears && ["for", `${field.hours.value}h`], ["reason", reason]]), "Copy the command"),
  note(`Run it on ${segment.clustered && isShared(limit) ? "any host" : "this host"}.`)]);
}

/* ---- the figures ---- */

/* Return whether a change is of this counter, or of the section that sets its limit. */
function isChangeOf(limit, change) {
  return change.counter === limit.counter || (limit.section !== "" && change.of === limit.of);
}

/* Say briefly where a limit is set: without the directory, and with times as everywhere else. */
function sourceOf({cause, cause_text, until, reply, file, line}) {
  const place = line > 0 ? `${file.split("/").at(-1)}:${line}` : "";
  const why = cause === "override" ? `override until ${when(until)}`
    : cause === "reply" ? `lowered until ${when(until)} by reply "${reply}"` : cause_text;
  return why ? `${why}, then ${place || "none"}` : place;
}

function chart(series, limit, interval, partial) {
  const POINTS = 60, begin = POINTS - series.cluster_in_use.length;
  const known = series.cluster_in_use.filter(n => n !== null), top = Math.max(1, limit, ...known);
  const y = n => 90 - 86 * n / top, most = Math.max(1, ...series.refused);
  const path = series.cluster_in_use.map((n, i, all) => n === null ? "" : `${(all[i - 1] ?? null) === null ? "M" : "L"}${begin + i} ${y(n)}h1`);
  const label = `${Math.min(...known)} to ${Math.max(...known)} slots were in use on ${partial ? "the hosts that this one hears" : "all hosts"}. ` +
    `It was full on this host in ${series.refused.filter(n => n > 0).length} of ${counted(series.refused.length, "reading")}.`;
  return [note(limit >= 0 && `Dashed: the limit, ${number(limit)}. `, "Line: in use. Bars below: how often this host found it full."),
    make("svg", {class: "chart", viewBox: `0 0 ${POINTS} 100`, preserveAspectRatio: "none", role: "img", "aria-label": label},
      limit >= 0 && make("path", {class: "limit", d: `M0 ${y(limit)}H${POINTS}`}), make("path", {class: "used", d: path.join("")}),
      series.refused.map((n, i) => n > 0 &&
        make("rect", {class: "refused", x: begin + i + .2, width: .6, y: 98 - 6 * n / most, height: 2 + 6 * n / most}))),
    make("p", {class: "axis quiet"}, make("span", {}, when(clock.now - POINTS * interval / 1000)), make("span", {}, when(clock.now))),
    make("p", {"aria-hidden": true}, label)];
}

function showPast({status, today, changes}, limit) {
  const series = status.history.counters[limit.counter], day = today.counters.find(c => c.name === limit.counter);
  const own = changes.changes.filter(change => isChangeOf(limit, change));
  const mail = status.mail_history.limits.find(past => past.name === rowNameOf(limit.counter) && hasChart(past));
  if (mail) show("chart", mailChart(mail, status.mail_history.interval_ms));
  else if (!series?.cluster_in_use.some(n => n !== null)) show("chart", note("This host has no readings of it yet."));
  else if (sum([...series.cluster_in_use, ...series.refused]) === 0) show("chart", note("It was unused in each recent reading."));
  else show("chart", chart(series, limit.limit, status.history.interval_ms, isPartial(status)));
  show("full", day && make("p", {}, day.full_s > 0 ? `Full for ${duration(day.full_s)} today` : "Not full today",
    day.longest_wait_ms > 0 && `; the longest wait was ${duration(day.longest_wait_ms / 1000)}`, "."));
  show("past", own.length === 0 ? note(changes.error ?? "None is recorded.") : shortened("changes", own, shown =>
    make("ul", {}, shown.map(change => make("li", {"data-key": keyOfChange(change)},
      `${when(change.at)}, ${authorOf(change)}: ${deedOf({...change, what: change.what.replace(`${change.of} `, "")})}`,
      reasonOf(change) && `: ${reasonOf(change)}`, line("", stateOf(change)))))));
}

/**
 * Tell apart what of a rate limit was sent, is only assumed, and is set aside.
 * @param {{counter: string, sent: number, assumed: number, set_aside: number,
 *          reasons: {kind: string, why: string, until: number}[]} | undefined} quota
 * @returns {HTMLElement | false}
 */
function quotaNote(quota) {
  const because = kind => quota.reasons.filter(reason => reason.kind === kind)
    .map(({why, until}) => until > 0 ? `${why} (until ${when(until)} at most)` : why).join(", and ");
  return quota?.reasons.length > 0 && make("p", {}, counterLink(quota.counter), `: ${number(quota.sent)} are known to be sent.`,
    quota.assumed > 0 && ` Only assumed: ${number(quota.assumed)}, because ${because("assumed")}.`,
    quota.set_aside > 0 && ` Set aside: up to ${number(quota.set_aside)}, because ${because("set-aside")}.`,
    quota.stored && !quota.lacks_coordinator && quota.reasons.some(reason => reason.cause !== "reserve")
    && make("span", {}, " If you know how much is used: ",
      make("code", {}, `slotshare quota set-used '${quota.counter.replaceAll("'", "'\\''")}' NUMBER`)));
}

function showHolders(status, nodes) {
  const states = new Map(status.cluster.map(node => [node.name, node.state]));
  show("holders", nodes.error ? note(nodes.error) : table("Who has the slots", ["host", "#in use", "#may have", "#slots wanted", "state"],
    nodes.nodes.map(node => {
      const state = states.get(node.name) ?? "works", heard = ["this node", "connected"].includes(node.state);
      return [node.name, node.name || "this host", ...[node.in_use, node.share, node.wants].map(n => heard ? number(n) : "–"),
        state !== "works" ? make("span", {class: state === "down" ? "critical" : "warning"}, state) : !heard && "not heard here"];
    })));
}

/* Show the page. Return its first sentence. */
function showReceiver(facts, asked) {
  const {status, changes, holders} = facts;
  const [limit] = status.needs;
  byId("known").hidden = !limit;
  if (!limit) {
    show("why", note("Check the spelling, or find it in the list of all limits."));
    return `No limit is called ${asked}`;
  }
  const {mail, rest} = nameOf(limit.counter), waits = ofKind(status, "mail-waits");
  const entryOf = need => waits.find(entry => entry.about === need.counter);
  const entry = status.needs.map(entryOf).find(Boolean);
  const said = entry ?? ofKind(status, "override").find(e => e.about === limit.counter);
  const related = status.trouble.filter(e => !isAboutLimit(e) &&
    (["down", "files-differ", "no-coordinator"].includes(e.kind) || Object.values(limit.names).includes(e.about)));
  const why = !said ? (limit.limit < 0 ? "no limit applies." : `${usage(figuresOf(limit, facts))[0]} in use.`)
    : [said.about !== limit.counter && ["it waits for ", counterLink(said.about), ": "], sentence(said.cost),
      said.wait_ms > 0 && ` The longest wait of a delivery process is ${duration(said.wait_ms / 1000)}; ` +
        "messages in the mail queue can be older."];
  show("why", make("p", {}, rest && capital(`${rest}: `), why),
  status.needs.map(need => quotaNote(holders.get(need.counter).quota)),
  make("p", {}, causeOf(limit.counter, changes.changes)), make("div", {}, entry && adviceOf(entry)),
  related.length > 0 && tasks(related));
  show("needs", table("What a connection needs", ["a slot of", "#in use", "set at"], status.needs.map(need => [need.counter,
    [counterLink(need.counter), entryOf(need) && line("critical", "mail waits for it")], usage(figuresOf(need, facts)),
    [need.section, line("quiet", sourceOf(need))]])),
  limit.names.domain && note("For the limits of its MX hosts: ",
    copyable(commandOf(status.segment, [`slotshare explain ${quoted(limit.names.domain)}`]))));
  showPast(facts, limit);
  showHolders(status, holders.get(limit.counter));
  showForm(facts);
  return limit.limit === 0 && !limit.observed ? `Mail ${mail} is stopped`
    : entry ? `Mail ${mail} waits${entry.since > 0 ? ` since ${when(entry.since)}` : ""}`
      : ofKind(status, "more").length > 0 ? `Mail ${mail} is not among the longest waits` : `No mail ${mail} waits for these limits`;
}
