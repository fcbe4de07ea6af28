// SPDX-License-Identifier: MIT
/* Ask the bridge every few seconds, and show the page that the address names. */

const EVERY_MS = 2000, PATIENCE_MS = 15000;

/* The counter in the address; "": the page of the cluster. */
const chosen = () => new URLSearchParams(location.hash.slice(1)).get("counter") ?? "";

async function get(path, query) {
  const answer = await fetch(`${path}?${new URLSearchParams(query)}`, {cache: "no-store", signal: AbortSignal.timeout(PATIENCE_MS)});
  if (!answer.ok) throw new Error((await answer.text()).trim());
  return answer.json();
}

/* The status is the page. Without one of the other answers, only a section says that it is unknown. */
async function gather(asked) {
  const status = await get("status.json", asked ? {counter: asked} : {find: byId("find").value.trim(), sort: byId("sort").value});
  Object.assign(clock, {now: status.time_ms / 1000, offset: status.zone.offset_s});
  const counter = (asked && status.needs[0]?.counter) || "";
  const hours = Math.floor(clock.now / 3600) - Math.floor(startOfDay(0) / 3600) + 1;
  const optional = (path, query, list) => get(path, query).catch(error => ({[list]: [], error: `Unknown: ${error.message}`}));
  const [changes, today, ...holders] = await Promise.all([
    optional("changes.json", asked ? {} : {since: startOfDay(-1)}, "changes"),
    optional("history.json", {hours, counter}, "counters"),
    ...status.needs.map(async need => [need.counter, await optional("nodes.json", {counter: need.counter}, "nodes")])]);
  return {asked, status, changes, today, holders: new Map(holders)};
}

/* What is shown; null: nothing yet. */
let shown = null;

function showFirst(text, level) {
  if (level) byId("first").dataset.level = level;
  else delete byId("first").dataset.level;
  show("first", text);
  document.title = clean(`${text} – slotshare`);
}

function showAll() {
  const {asked, status: {segment, cluster, zone}} = shown;
  for (const part of document.querySelectorAll(".of-cluster, .of-receiver")) part.hidden = part.matches(".of-cluster") === Boolean(asked);
  if (asked) showFirst(showReceiver(shown, asked));
  else showFirst(...showCluster(shown));
  show("product", make("b", {}, "slotshare"), ` on ${segment.node || location.hostname}`);
  show("facts", `${segment.clustered ? "All hosts" : "This host"}, ${when(clock.now)} ${zone.name}`, !asked &&
    `, ${counted(segment.clustered ? sum(cluster.map(node => node.connections)) : segment.slots_used, "connection")} open`);
}

let timer, turns = 0;

async function refresh() {
  const turn = ++turns;
  clearTimeout(timer);
  try {
    const facts = await gather(chosen());
    if (turn !== turns) return; /* the reader has asked for something else meanwhile */
    const moved = shown !== null && shown.asked !== facts.asked;
    shown = facts;
    showAll();
    show("stale");
    if (moved) byId("first").focus();
  } catch (error) {
    if (turn !== turns) return;
    showFirst("No current status", "critical");
    show("stale", error instanceof TypeError || error.name === "TimeoutError"
      ? "The bridge of this host does not answer. Try the page of another host." : sentence(error.message),
    shown && ` The figures below are from ${when(shown.status.time_ms / 1000)}.`);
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
  const button = target.closest("button");
  if (button?.matches("[data-copy]")) copy(button);
  if (button?.matches("[data-list]")) {
    lengths[button.dataset.list] = Number(button.dataset.length);
    showAll();
  }
});
document.addEventListener("submit", event => {
  event.preventDefault();
  if (event.target.id === "search" && byId("find").value.trim()) location.hash = addressOf(byId("find").value.trim());
});
byId("change").addEventListener("input", ({target}) => {
  if (target.name === "limit") byId("change").elements.deed.value = "set";
  showForm(shown);
});
byId("search").addEventListener("input", refresh);
byId("pause").addEventListener("change", () => byId("pause").checked || refresh());
byId("grants").addEventListener("change", showAll);
byId("log").addEventListener("toggle", () => shown && showAll());
window.addEventListener("hashchange", refresh);
refresh();
