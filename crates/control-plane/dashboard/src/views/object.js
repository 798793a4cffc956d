// The page of one object: heading, actions and tabs.

import { eventTable, eventsOf } from "../components/events.js";
import { card, loaded, muted, notice, pageHeading, tabBar } from "../components/widgets.js";
import { mountLogs } from "../console/logs.js";
import { mountTerminal } from "../console/terminal.js";
import { showWorkloadLogs } from "../console/workload_logs.js";
import { h } from "../lib/dom.js";
import { selectorText } from "../lib/format.js";
import { health } from "../lib/health.js";
import { hasCode, isTransient, read } from "../lib/http.js";
import { pathOf, title } from "../lib/kinds.js";
import { draw, onRedraw, poll } from "../lib/live.js";
import { href } from "../lib/route.js";
import { latest } from "../lib/verdict.js";
import { permission } from "../lib/session.js";
import { actionButtons } from "./actions.js";
import { yamlTab } from "./editor.js";
import { hasHistory, historyTab } from "./history.js";
import { summaryTab } from "./summary/index.js";
import { whyTab } from "./why.js";

/** @typedef {import("../lib/kinds.js").Kind} Kind */
/** @typedef {import("../lib/kinds.js").KubeObject} KubeObject */
/**
 * @typedef {object} Subject What a tab shows.
 * @property {Kind} kind
 * @property {string} path
 * @property {() => KubeObject} object Its latest known state.
 * @property {Record<"patch" | "update" | "delete", () => boolean>} may
 */
/** @typedef {(body: HTMLElement, subject: Subject, signal: AbortSignal) => void} Tab */

/** The kinds whose `spec.selector` selects their pods. */
const WORKLOADS = ["deployments.apps", "statefulsets.apps", "daemonsets.apps", "replicasets.apps", "jobs.batch"];

/** @type {Tab} */
const workloadLogsTab = (body, { object }, signal) =>
  showWorkloadLogs(body, object().metadata.namespace, selectorText(object().spec.selector), signal);

/** @type {Tab} */
function eventsTab(body, { kind, object }, signal) {
  const events = eventsOf(signal, kind.kind, object().metadata);
  draw(signal, body, () => card("Events", loaded(events, eventTable)));
}

/**
 * @param {(element: HTMLElement, pod: {namespace: string, pod: string}) => () => void} mount
 * @returns {Tab}
 */
const consoleTab = (mount) => (body, { object }, signal) => {
  const { namespace = "", name } = object().metadata;
  const element = h("div", { class: "console" });
  body.append(element);
  signal.addEventListener("abort", mount(element, { namespace, pod: name }));
};

/**
 * The name in the URL, the label and the implementation of each tab.
 * @param {Kind} kind
 */
function tabsOf(kind) {
  /** @type {[string, string, Tab][]} */
  const tabs = [["", "Summary", summaryTab]];
  if (kind.id === "pods") {
    tabs.push(["logs", "Logs", consoleTab(mountLogs)], ["terminal", "Terminal", consoleTab(mountTerminal)], ["why", "Why", whyTab]);
  }
  if (WORKLOADS.includes(kind.id)) tabs.push(["logs", "Logs", workloadLogsTab]);
  if (hasHistory(kind)) tabs.push(["history", "History", historyTab]);
  tabs.push(["events", "Events", eventsTab], ["yaml", "YAML", yamlTab]);
  return tabs;
}

/**
 * @param {HTMLElement} root
 * @param {Kind} kind
 * @param {import("../lib/route.js").Route} route
 * @param {AbortSignal} signal
 */
export function objectView(root, kind, { namespace, name, query }, signal) {
  const path = pathOf(kind, namespace, name);
  /** @type {import("../lib/live.js").Source<KubeObject>} */
  const source = poll(signal, 1500, () => read(latest(path), { signal }));
  // As the server sees it, a Namespace is in itself.
  const target = { group: kind.group, resource: kind.plural, namespace: kind.id === "namespaces" ? name : namespace, name };
  const allowed = (/** @type {string} */ verb) => permission(signal, { ...target, verb });
  const may = { patch: allowed("patch"), update: allowed("update"), delete: allowed("delete") };
  /** @type {Subject} */
  const subject = { kind, path, may, object: () => /** @type {KubeObject} */ (source.value) };
  const tabs = tabsOf(kind);
  const [current, , tab] = tabs.find(([id]) => id === query.get("tab")) ?? tabs[0];
  const [head, body] = [h("div", { class: "view" }), h("div", { class: "view" })];
  root.append(head, body);

  draw(signal, head, () => {
    const deleted = source.value && hasCode(source.error, 404);
    const object = deleted ? undefined : source.value;
    const state = object && health(kind.id, object);
    const refused = source.error && !isTransient(source.error);
    // A workload's Problems card says more.
    const hasNotice = state?.detail && state.tone !== "good" && !current && !WORKLOADS.includes(kind.id);
    return [
      pageHeading([h("a", { href: href(kind, namespace) }, title(kind)), namespace && muted(` in ${namespace}`)],
        name, deleted ? { text: "Deleted", tone: "neutral" } : state, object && actionButtons(subject)),
      tabBar(tabs, current, (id) => href(kind, namespace, name, id)),
      deleted ? notice("warn", `This ${kind.kind} has been deleted. Its last known state is shown.`) : (refused || !object) && loaded(source, () => null),
      hasNotice && notice(state.tone === "bad" ? "bad" : "warn", state.detail),
    ];
  });

  // The tab starts when the object is known, and again if another object takes its name.
  let mounted = { uid: "", stop: new AbortController() };
  onRedraw(signal, () => {
    const uid = source.value && (source.value.metadata.uid ?? name);
    if (!uid || uid === mounted.uid) return;
    mounted.stop.abort();
    mounted = { uid, stop: new AbortController() };
    body.replaceChildren();
    tab(body, subject, AbortSignal.any([signal, mounted.stop.signal]));
  });
}
