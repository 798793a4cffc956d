// The page: masters at the top, kinds at the left, a list that is always as the cluster is, and one
// object in detail.

import { RETRY, Refusal, ask, follow, lines, pause, read, send } from "./api.js";
import { GROUPS, actions, collection, custom } from "./kinds.js";

const find = (selector) => document.querySelector(selector);
/** Milliseconds between two looks at the masters. */
const LOOK = 1000;
/** Lines of a log that are kept. */
const LOG_LINES = 5000;
const GOOD = /^(Running|Ready|Active|Bound|Completed|Succeeded|Complete|Normal)$/;
const BAD = /(Error|Err|Fail|BackOff|NotReady|Unknown|Evicted|Lost|OOMKilled|Unschedulable|Warning)/;

const kinds = Object.values(GROUPS).flat();
let kind = kinds[0];
let columns = [];
/** Rows by the uid of their object. */
let rows = new Map();
let listing = new AbortController();
let looking = new AbortController();

function make(tag, properties = {}, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children);
  return made;
}

function trouble(text) {
  const shown = find("#trouble");
  shown.hidden = !text;
  shown.textContent = text ?? "";
}

/** Says what went wrong; who is not known may show a token. */
function fail(error) {
  if (error.name === "AbortError") return;
  if (error instanceof Refusal && error.code === 401) {
    const login = find("#login");
    if (!login.open) login.showModal();
    return;
  }
  const lost = "Connection lost: the change may or may not have been applied. Check before retrying.";
  trouble(error instanceof Refusal ? error.message : lost);
}

// Masters.

function showMasters({ members, leader, term, nodesReady, nodesTotal, alarms }) {
  find("#masters").replaceChildren(
    ...members.map(({ name, answers, learner }) => {
      const classes = [answers ? "" : "dead", name === leader ? "leader" : ""].join(" ");
      const role = name === leader ? "leader" : answers ? (learner ? "learner" : "follower") : "unreachable";
      return make("li", { className: classes, title: `${name}: ${role}` }, name === leader ? `${name} (leader)` : name);
    }),
  );
  const voters = members.filter((member) => !member.learner);
  const spare = voters.filter((member) => member.answers).length - Math.floor(voters.length / 2) - 1;
  const may = spare > 0 ? `can lose ${spare} more` : spare === 0 ? "cannot lose another master" : "no quorum: writes are unavailable";
  const wrong = alarms.length ? ` · ALARM ${alarms.join(", ")}` : "";
  find("#tolerance").textContent = `${may} · term ${term} · ${nodesReady} of ${nodesTotal} nodes ready${wrong}`;
}

async function watchMasters() {
  for (;;) {
    try {
      showMasters(await (await ask("ui/status", { signal: AbortSignal.timeout(3000) })).json());
    } catch (error) {
      const refused = error instanceof Refusal && error.code < 500;
      find("#tolerance").textContent = refused ? "" : "no master is reachable; retrying";
    }
    await pause(LOOK);
  }
}

// The list.

function age(time) {
  const seconds = Math.max(0, Math.round((Date.now() - Date.parse(time)) / 1000));
  if (seconds < 120) return `${seconds}s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)}m`;
  return seconds < 172800 ? `${Math.floor(seconds / 3600)}h` : `${Math.floor(seconds / 86400)}d`;
}

function cell(column, value, meta) {
  const text = column.name === "Age" && meta.creationTimestamp ? age(meta.creationTimestamp) : String(value ?? "");
  const told = /^(status|type|reason|ready)$/i.test(column.name);
  return make("td", { textContent: text, title: text, className: !told ? "" : BAD.test(text) ? "bad" : GOOD.test(text) ? "good" : "" });
}

/** All namespaces at once need a column that says which. */
const mixed = () => kind.namespaced && !find("#namespace").value;

function line(row) {
  const meta = row.object.metadata;
  const cells = columns.map(([column, index]) => cell(column, row.cells[index], meta));
  if (mixed()) cells.unshift(make("td", { textContent: meta.namespace }));
  const made = make("tr", { tabIndex: 0 }, ...cells);
  const open = () => detail(meta, made);
  made.onclick = open;
  made.onkeydown = (event) => event.key === "Enter" && open();
  made.hidden = !made.textContent.toLowerCase().includes(find("#filter").value.toLowerCase());
  return made;
}

function count() {
  const shown = [...rows.values()].filter((row) => !row.line.hidden).length;
  find("#title").textContent = `${kind.title} (${shown})`;
  find("#empty").hidden = shown > 0;
  find("#empty").textContent = rows.size ? "No objects match the filter." : "No objects found.";
}

function show(table) {
  trouble(null);
  columns = table.columnDefinitions.map((column, index) => [column, index]).filter(([column]) => !column.priority || column.name === "Node");
  const names = columns.map(([column]) => column.name);
  if (mixed()) names.unshift("Namespace");
  find("thead").replaceChildren(make("tr", {}, ...names.map((name) => make("th", { textContent: name }))));
  rows = new Map((table.rows ?? []).map((row) => [row.object.metadata.uid, { row, line: line(row) }]));
  find("tbody").replaceChildren(...[...rows.values()].map((row) => row.line));
  count();
}

function change(type, row) {
  const { uid } = row.object.metadata;
  const old = rows.get(uid);
  if (type === "DELETED") {
    old?.line.remove();
    rows.delete(uid);
  } else {
    const next = { row, line: line(row) };
    if (old?.line.ariaSelected) next.line.ariaSelected = "true";
    if (old) old.line.replaceWith(next.line);
    else find("tbody").append(next.line);
    rows.set(uid, next);
  }
  count();
}

function redraw() {
  for (const held of rows.values()) {
    const next = line(held.row);
    if (held.line.ariaSelected) next.ariaSelected = "true";
    held.line.replaceWith(next);
    held.line = next;
  }
  count();
}

function list() {
  listing.abort();
  listing = new AbortController();
  close();
  rows.clear();
  for (const link of document.querySelectorAll("nav a")) {
    link.ariaCurrent = link.hash === `#${kind.api}/${kind.plural}` ? "page" : null;
  }
  find("#title").textContent = kind.title;
  find("#namespace").disabled = !kind.namespaced;
  const onTrouble = () => trouble("No master is reachable; showing the last known state. Retrying…");
  const path = collection(kind, find("#namespace").value);
  follow(path, { signal: listing.signal, show, change, onTrouble }).catch(fail);
}

// One object.

function close() {
  looking.abort();
  find("#detail").hidden = true;
  for (const row of document.querySelectorAll("tr[aria-selected]")) row.removeAttribute("aria-selected");
}

/** Empties the panel for something new; `true` when it is to be written in. */
function panel(title, edits) {
  looking.abort();
  looking = new AbortController();
  find("#detail").hidden = false;
  find("#detail h2").textContent = title;
  find("#text").hidden = edits;
  find("#editor").hidden = !edits;
  find("#text").textContent = "";
  return looking.signal;
}

function buttons(place, all) {
  find(place).replaceChildren(
    ...all.map(([name, act]) => make("button", { textContent: name, onclick: act, className: name.startsWith("Delete") ? "danger" : "" })),
  );
}

function detail(meta, row) {
  close();
  row.ariaSelected = "true";
  const path = `${collection(kind, meta.namespace)}/${meta.name}`;
  const act = async (what) => {
    const wanted = what();
    if (!wanted) return;
    const [method, more, type, body] = wanted;
    await send(method, path + more, type, body).then(() => trouble(null)).catch(fail);
  };
  buttons("#actions", actions(kind, meta.name).map(([name, what]) => [name, () => act(what)]));
  const tabs = [["Object", yaml], ["Edit", edit], ["Events", events]];
  if (kind.logs) tabs.splice(2, 0, ["Log", log]);
  const open = (index) => {
    const [name, fill] = tabs[index];
    const signal = panel(meta.name, name === "Edit");
    [...find("#tabs").children].forEach((tab, i) => (tab.ariaSelected = String(i === index)));
    fill(path, meta, signal).catch(fail);
  };
  buttons("#tabs", tabs.map(([name], index) => [name, () => open(index)]));
  open(0);
}

async function yaml(path, _, signal) {
  find("#text").textContent = await read(path, { accept: "application/yaml", signal });
}

async function edit(path, _, signal) {
  const editor = find("#editor");
  editor.value = await read(path, { accept: "application/yaml", signal });
  const save = make("button", { textContent: "Save" });
  // It says which revision was read: what somebody else has changed meanwhile is not lost.
  save.onclick = () => send("PUT", path, "application/yaml", editor.value).then(() => trouble(null)).catch(fail);
  find("#actions").querySelector(".save")?.remove();
  save.classList.add("save");
  find("#actions").prepend(save);
  signal.addEventListener("abort", () => save.remove());
}

async function events(_, meta, signal) {
  const about = encodeURIComponent(`involvedObject.uid=${meta.uid}`);
  const place = meta.namespace ?? "default";
  const { items } = await read(`api/v1/namespaces/${place}/events?fieldSelector=${about}`, { signal });
  const text = items.map((event) => `${age(event.lastTimestamp ?? event.eventTime)}\t${event.type}\t${event.reason}\t${event.message}`);
  find("#text").textContent = text.join("\n") || "No recent events.";
}

async function log(path, _, signal) {
  const text = find("#text");
  const { containers } = (await read(path, { signal })).spec;
  let kept = [];
  const write = (name, one) => {
    kept.push({ name, one });
    if (kept.length > LOG_LINES) kept.shift();
    const atEnd = text.scrollHeight - text.scrollTop - text.clientHeight < 40;
    text.textContent = kept.map((line) => (containers.length > 1 ? `${line.name}: ${line.one}` : line.one)).join("\n");
    if (atEnd) text.scrollTop = text.scrollHeight;
  };
  const tail = async ({ name }) => {
    const query = `container=${encodeURIComponent(name)}&follow=true&tailLines=500`;
    for (;;) {
      try {
        for await (const one of lines(await ask(`${path}/log?${query}`, { signal }))) write(name, one);
        return;
      } catch (error) {
        if (signal.aborted || error instanceof Refusal) throw error;
        // The master has died through which it came: another one begins again.
        kept = kept.filter((line) => line.name !== name);
        await pause(RETRY);
      }
    }
  };
  await Promise.all(containers.map(tail));
}

// New objects.

const TEMPLATE = `apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: quorate-demo-web:1
`;

/** Where a document is to be created: its kind is looked up in what the server has. */
async function placeOf(text) {
  const field = (name) => text.match(new RegExp(`^${name}:\\s*["']?([\\w./-]+)`, "m"))?.[1];
  const [version, name] = [field("apiVersion"), field("kind")];
  if (!version || !name) throw new Refusal(400, "A document needs apiVersion and kind.");
  const api = `${version.includes("/") ? "apis" : "api"}/${version}`;
  const { resources } = await read(api);
  const found = resources.find((one) => one.kind === name && !one.name.includes("/"));
  if (!found) throw new Refusal(404, `${version} has no kind ${name}.`);
  const namespace = text.match(/^\s+namespace:\s*["']?([\w-]+)/m)?.[1] ?? (find("#namespace").value || "default");
  return collection({ api, plural: found.name, namespaced: found.namespaced }, namespace);
}

async function create() {
  const documents = find("#editor").value.split(/^---.*$/m).filter((text) => text.trim());
  for (const text of documents) await send("POST", await placeOf(text), "application/yaml", text);
  close();
}

function begin() {
  close();
  panel("New objects", true);
  find("#tabs").replaceChildren();
  find("#editor").value = TEMPLATE;
  buttons("#actions", [["Create", () => create().then(() => trouble(null)).catch(fail)]]);
}

// All of it.

function choose() {
  kind = kinds.find((one) => location.hash === `#${one.api}/${one.plural}`) ?? kinds[0];
  list();
}

function navigation(groups) {
  const link = (one) => make("a", { href: `#${one.api}/${one.plural}`, textContent: one.title });
  const part = ([title, all]) => [make("h3", { textContent: title }), ...all.map(link)];
  find("#kinds").append(...groups.flatMap(part));
}

async function namespaces() {
  const chosen = find("#namespace");
  chosen.replaceChildren(make("option", { value: "", textContent: "all" }));
  const { items } = await read("api/v1/namespaces");
  chosen.append(...items.map(({ metadata }) => make("option", { textContent: metadata.name })));
}

async function start() {
  navigation(Object.entries(GROUPS));
  window.onhashchange = choose;
  find("#namespace").onchange = list;
  find("#filter").oninput = redraw;
  find("#close").onclick = close;
  find("#new").onclick = begin;
  find("#login form").onsubmit = () => {
    sessionStorage.setItem("token", find("#token").value.trim());
    location.reload();
  };
  setInterval(redraw, 10_000);
  watchMasters();
  choose();
  await namespaces();
  const { items } = await read("apis/apiextensions.k8s.io/v1/customresourcedefinitions");
  if (!items.length) return;
  const more = custom(items);
  kinds.push(...more);
  navigation([["Custom", more]]);
  if (more.some((one) => location.hash === `#${one.api}/${one.plural}`)) choose();
}

start().catch(fail);
