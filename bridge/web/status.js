// SPDX-License-Identifier: MIT
/* Ask the bridge every few seconds, and show the view that the address names. */

const EVERY_MS = 2000, LATE_MS = 4000, PATIENCE_MS = 15000;

/* What the address asks for: a counter, a sender or a search. With none, it is the overview. */
function chosen() {
  const query = new URLSearchParams(location.hash.slice(1));
  const kind = ["counter", "sender", "find"].find(key => query.get(key));
  return {kind: kind ?? "overview", name: kind ? query.get(kind) : ""};
}

async function get(path, query) {
  const answer = await fetch(`${path}?${new URLSearchParams(query)}`, {cache: "no-store", signal: AbortSignal.timeout(PATIENCE_MS)});
  if (!answer.ok) throw new Error((await answer.text()).trim());
  return answer.json();
}

/* The status is the page. Without one of the other answers, only a section says that it is unknown. */
async function gather({kind, name}) {
  const status = await get("page.json", {[kind === "counter" ? kind : "find"]: name});
  Object.assign(clock, {now: status.time_ms / 1000, zone: status.zone});
  const hours = Math.floor(clock.now / 3600) - Math.floor(startOfDay(0) / 3600) + 1;
  const optional = (path, query, list) => get(path, query).catch(error => ({[list]: [], error: `Unknown: ${error.message}`}));
  const [changes, today, senders] = await Promise.all([
    optional("changes.json", name ? {} : {since: startOfDay(-1)}, "changes"), optional("history.json", {hours}, "counters"),
    kind === "counter" ? {senders: []} : optional("senders.json", kind === "find" ? {name, search: 1} : {name}, "senders")]);
  return {kind, name, status, changes, today, senders};
}

/* What is shown; null: nothing yet. */
let shown = null;

/* Why that is not current; "": it is. */
let stale = "";

/* The one place that sets the banner, so that no redrawing makes a stale page green. */
function showAll() {
  let [text, level] = shown ? showView(shown) : ["", ""];
  if (stale) [text, level] = ["No current status", "critical"];
  else if (byId("pause").checked) [text, level] = [`Updates are paused. At ${when(clock.now)}: ${text}`, "note"];
  byId("first").dataset.level = level;
  show("first", text);
  show("stale", stale, stale && shown && ` The figures below are from ${when(shown.status.time_ms / 1000)}.`);
  document.title = clean(`${text} – slotshare`);
}

function showStale(why = "The bridge of this host does not answer. Try the page of another host.") {
  stale = why;
  showAll();
}

let timer, turns = 0;

async function refresh() {
  const turn = ++turns, late = setTimeout(() => turn === turns && showStale(), LATE_MS);
  clearTimeout(timer);
  try {
    const facts = await gather(chosen());
    if (turn !== turns) return; /* the reader has asked for something else meanwhile */
    const moved = shown !== null && (shown.kind !== facts.kind || shown.name !== facts.name);
    [shown, stale] = [facts, ""];
    showAll();
    if (moved) takePlace(facts);
  } catch (error) {
    if (turn !== turns) return;
    showStale(error instanceof TypeError || error.name === "TimeoutError" ? undefined : sentence(capital(error.message)));
  } finally {
    clearTimeout(late);
  }
  if (!byId("pause").checked) timer = setTimeout(() => byId("pause").checked || refresh(), EVERY_MS);
}

/* Browsers offer the clipboard only to pages with TLS, so select the command and copy the selection. */
function copy(button) {
  getSelection().selectAllChildren(button.parentNode.querySelector("code"));
  show("copied", document.execCommand("copy") ? "Copied." : "The command is selected. Copy it with your keyboard.");
  setTimeout(() => show("copied"), EVERY_MS);
}

document.addEventListener("click", ({target}) => {
  const button = target.closest("button"), link = target.closest("a[href*='=']");
  if (link && shown) leavePlace(shown, link);
  if (button?.matches("[data-copy]")) copy(button);
  if (button?.matches("[data-list]")) {
    lengths[button.dataset.list] = Number(button.dataset.length);
    showAll();
  }
});
byId("search").addEventListener("submit", event => {
  event.preventDefault();
  location.hash = addressOf({find: byId("find").value.trim()});
});
byId("pause").addEventListener("change", () => byId("pause").checked ? showAll() : refresh());
byId("grants").addEventListener("change", showAll);
byId("log").addEventListener("toggle", showAll);
window.addEventListener("hashchange", refresh);
refresh();
