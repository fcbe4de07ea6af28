// SPDX-License-Identifier: MIT
/* What all views are made of. Names come from mail, files and other hosts, so all text becomes text nodes, and is never
   parsed as HTML. */

/* ---- elements ---- */

const byId = id => document.getElementById(id);

/* Control characters, and those that are invisible or change the direction of text. They can disguise a name. */
const HIDDEN = /[\p{Cc}\p{Cf}\u2028\u2029]/gu;
const clean = text => String(text).replace(HIDDEN, "\ufffd");

/* Make an element. Children are nodes, texts or arrays of them; false, null and undefined are left out. */
function make(tag, attributes = {}, ...children) {
  const drawn = ["svg", "path"].includes(tag);
  const out = document.createElementNS(`http://www.w3.org/${drawn ? "2000/svg" : "1999/xhtml"}`, tag);
  for (const [name, value] of Object.entries(attributes)) out.setAttribute(name, clean(value));
  for (const child of children.flat(Infinity)) {
    if (child instanceof Node) out.append(child);
    else if (child !== false && (child ?? "") !== "") out.append(clean(child));
  }
  return out;
}
const line = (classes, ...children) => make("span", {class: `line ${classes}`}, children);
const note = (...children) => make("p", {class: "quiet"}, children);

/* Return whether the reader has the focus or a selection in this node. Moving the node would end that. */
const isHeld = node => node.contains(document.activeElement) ||
  (!getSelection().isCollapsed && node.contains(getSelection().anchorNode));

/* Give an element the children of another one. Nodes are changed in place, so that the focus, a selection and the position
   of a screen reader stay. Children with a data-key are matched by it, and others by their position. */
function adopt(parent, model) {
  const keyOf = (node, i) => `${node.nodeName} ${node.dataset?.key ?? i}`;
  const old = new Map([...parent.childNodes].map((node, i) => [keyOf(node, i), node]));
  const wanted = [...model.childNodes].map((node, i) => {
    const here = old.get(keyOf(node, i));
    old.delete(keyOf(node, i));
    if (here && !here.isEqualNode(node)) imitate(here, node);
    return here ?? node;
  });
  const kept = new Set(wanted);
  for (const node of [...parent.childNodes]) if (!kept.has(node)) node.remove();
  wanted.forEach((node, i) => {
    while (parent.childNodes[i] !== node) {
      if (node.parentNode === parent && isHeld(node)) parent.append(parent.childNodes[i]);
      else parent.insertBefore(node, parent.childNodes[i] ?? null);
    }
  });
}

function imitate(node, model) {
  if (node instanceof Text) {
    node.data = model.data;
    return;
  }
  for (const name of node.getAttributeNames()) if (!model.hasAttribute(name)) node.removeAttribute(name);
  for (const {name, value} of model.attributes) node.setAttribute(name, value);
  adopt(node, model);
}

const show = (id, ...children) => adopt(byId(id), make("div", {}, children));

/* Show a section's content, or hide the section if there is none. */
function showSection(id, ...children) {
  show(id, children);
  byId(id).parentNode.hidden = !byId(id).hasChildNodes();
}

/* Make a table. A title that begins with "#" is of numbers. A row is a key and its cells, of which the first names it.
   The roles keep it a table for screen readers when a phone shows it as blocks. */
function table(label, titles, rows) {
  const titled = (tag, role, i, more, content) =>
    make(tag, {role, class: titles[i].startsWith("#") ? "number" : "", ...more}, content);
  const title = i => titles[i].replace("#", "");
  return make("table", {role: "table", "aria-label": label},
    make("thead", {}, make("tr", {role: "row"}, titles.map((_, i) => titled("th", "columnheader", i, {}, title(i))))),
    make("tbody", {}, rows.map(([key, ...cells]) => make("tr", {role: "row", "data-key": key}, cells.map((cell, i) =>
      i === 0 ? titled("th", "rowheader", i, {}, cell) : titled("td", "cell", i, {"data-title": title(i)}, cell))))));
}

/* How many rows the reader has asked for, by list. */
const lengths = {};

/* Show the first rows of a long list, at least `always`, and a button for more. `unsent` further ones are not on the page. */
function shortened(name, rows, draw, {unsent = 0, always = 0} = {}) {
  const shown = rows.slice(0, Math.max(always, lengths[name] ?? 10));
  const all = rows.length + unsent;
  const more = shown.length < rows.length;
  return [draw(shown), (all > shown.length || name in lengths) && note(`${shown.length} of ${number(all)}. `,
    make("button", {type: "button", "data-list": name, "data-length": more ? shown.length * 5 : 10},
      more ? "Show more" : "Show fewer", make("span", {class: "spoken"}, ` ${name}`)))];
}

/* Show a command and a button that copies it. A line breaks between its words, and not after a hyphen. */
const copyable = command => make("span", {},
  make("code", {}, command.split(/( )/).map(word => word === " " ? word : make("span", {}, word))), " ",
  make("button", {type: "button", "data-copy": "", "aria-label": `Copy: ${command}`}, "Copy"));

/* Offer a command after these words. Its key keeps the focused button from becoming that of another command. */
const offered = (command, ...words) => make("p", {class: "quiet", "data-key": command}, words, copyable(command));

/* ---- numbers and words ---- */

const number = n => n >= 0 ? n.toLocaleString("en") : "–";
const counted = (n, word) => `${number(n)} ${word}${n === 1 ? "" : "s"}`;
const sum = list => list.reduce((all, n) => all + Math.max(n ?? 0, 0), 0);
const sentence = text => text && text + (/[.!?]$/.test(text) ? "" : ".");
/* Names keep their case, so this is only for texts that begin with a word. */
const capital = text => text.replace(/^[a-z](?=[a-z]*([ ,;:]|$))/, letter => letter.toUpperCase());
const listed = names => new Intl.ListFormat("en").format(names);

/* ---- limits ---- */

/* Say what the last part of a counter's name means. It is "node", what a rate counts, or both: "node-messages". */
const suffixText = suffix =>
  suffix === "node" ? "on each host" : suffix.replace("starts", "new connections").replace(/^node-(.*)/, "$1 of each host");

/* Split the name of a counter into what people call it, and the rest. */
function nameOf(counter) {
  const [, of, paused] = /^limit:pause:(from|to|mx|all):?([^,]*)/.exec(counter) ?? [];
  if (of === "all") return {title: "all mail", rest: "paused", mail: "to anybody"};
  if (of === "from") return {title: `sender ${paused}`, rest: "paused", mail: `of sender ${paused}`};
  if (of) return {title: paused, rest: "paused", mail: `to ${paused}`, byRoute: true};
  const parts = counter.split(",").map((part, i) => i > 0 && !part.includes(":") ? ["", suffixText(part)] : part.split(/:(.*)/s));
  const main = parts.find(([kind]) => kind === "sender") ?? parts.findLast(([kind]) => kind === "host" || kind === "domain") ?? parts[0];
  const words = ([kind, name]) => name === undefined ? kind : kind === "" ? name : `${kind} “${name}”`;
  const rest = parts.filter(part => part !== main && String(part) !== "address,private").map(words);
  const [kind, name] = main;
  if (kind === "sender") return {title: `sender ${name}`, rest: rest.join(", "), mail: `of sender ${name}`};
  if (kind === "host" || kind === "domain") return {title: name, rest: [kind, ...rest].join(", "), mail: `to ${name}`};
  return {title: kind === "limit" ? name : words(main), rest: rest.join(", "), mail: `under ${words(main)}`};
}

const addressOf = question => `#${new URLSearchParams(question)}`;

function counterLink(counter) {
  const {title, rest} = nameOf(counter);
  return [make("a", {href: addressOf({counter})}, title), " ", make("span", {class: "quiet"}, rest)];
}

const windowText = seconds => !(seconds > 0) ? ""
  : {1: " a second", 60: " a minute", 3600: " an hour", 86400: " a day"}[seconds] ?? ` in ${duration(seconds)}`;

const bar = (used, limit) =>
  make("span", {class: "bar", "aria-hidden": true}, make("i", {style: `width: ${Math.min(100, 100 * used / Math.max(limit, 1))}%`}));

/* Show the use of a limit. `partial`: the slots of some node are unknown. `unit`: what it counts, if the table does not say. */
function usage({in_use: used, limit, seconds, partial = false}, unit = "") {
  if (!(limit >= 0)) return number(used);
  return [`${partial && used < limit ? "at least " : ""}${number(used)} of ${number(limit)}${unit && ` ${unit}`}${windowText(seconds)}`,
    bar(used, limit)];
}

/* Return whether a node runs that this one does not hear. The sums of this node lack its slots. */
function isPartial({cluster, segment}) {
  const unheard = cluster.find(node => node.name === segment.node)?.unheard ?? [];
  return cluster.some(node => node.state !== "down" && node.role !== "witness" && unheard.includes(node.name));
}

/* Show the use of an element of `limits`. */
function usageOf(limit, status) {
  const unit = limit.seconds > 0 && limit.unit === "connections" ? "new connections" : limit.unit;
  return usage({...limit, partial: !limit.per_node && isPartial(status)}, limit.per_node ? `${unit} of this host` : unit);
}

/* ---- the list of what is wrong, and changes ---- */

const LEVELS = {critical: "Critical", warning: "Warning", note: "Note"};
const isAboutLimit = entry => ["mail-waits", "override", "more"].includes(entry.kind);

const adviceOf = ({advice, command}) =>
  command ? offered(command, advice && `${capital(advice)}: `) : advice && note(sentence(capital(advice)));

function tasks(entries) {
  return make("ol", {class: "tasks", role: "list"}, entries.map(entry =>
    make("li", {class: "card", "data-level": entry.level, "data-key": [entry.kind, entry.node, entry.about]},
      make("p", {}, make("b", {class: entry.level}, `${LEVELS[entry.level] ?? entry.level}: `), make("b", {}, entry.what),
        entry.since > 0 && make("span", {}, ` since ${when(entry.since)} (${duration(Math.max(0, clock.now - entry.since))})`)),
      entry.cost && make("p", {}, sentence(capital(entry.cost))), adviceOf(entry))));
}

function authorOf({kind, user, nodes, how}) {
  const where = listed(nodes.map(node => node || "this host"));
  return (kind === "reply" ? `a reply to ${where}` : kind === "file" ? `${user ? `${user} loaded ` : ""}the file of ${where}`
    : `${user ? `${user}, ` : ""}on ${where}`) + (how ? ` (${how})` : "");
}

const deedOf = ({what, until}) => what.replaceAll(" -> ", " → ") + (until ? ` until ${when(until)}` : "");
const reasonOf = ({reply, reason}) => reply ? `“${reply}”` : reason;
const keyOfChange = change => [change.at, change.kind, change.what, change.nodes[0]];

const stateOf = change => [
  make("span", {class: {waiting: "warning", "without effect": "warning", "in force": ""}[change.state] ?? "quiet"}, change.state),
  change.note && line("quiet", change.note)];

/* Say who has given a counter another limit than the file. The list of what is wrong has the limit, its end and a reply. */
function causeOf(counter, changes) {
  const change = changes.find(c => c.counter === counter && c.state === "in force" && c.until > 0);
  return change && sentence(`${change.from >= 0 ? `Was ${change.from} until` : "Set at"} ${when(change.at)}; changed by ` +
    `${authorOf(change)}${change.reason ? `: ${change.reason}` : ""}`);
}
