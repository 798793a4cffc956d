// The overview's list of failing workloads and pods.

import { badge, card, empty, link, loaded, muted, table } from "../components/widgets.js";
import { h } from "../lib/dom.js";
import { elapsed, plural } from "../lib/format.js";
import { health, toneOf } from "../lib/health.js";
import { hasCode } from "../lib/http.js";
import { collection, kindById } from "../lib/kinds.js";
import { pollList, watchTable } from "../lib/live.js";

/** @typedef {import("../lib/health.js").Health} Health */
/** @typedef {{id: string, metadata: import("../lib/kinds.js").Metadata, state: Health}} Problem */
/** @typedef {ReturnType<typeof workloadSources>} Sources */

const MAX_ROWS = 20;
/** A younger pod that is merely starting is no problem. */
const STARTUP_MS = 30_000;
const WORKLOADS = [["apps", "deployments"], ["apps", "statefulsets"], ["apps", "daemonsets"], ["batch", "jobs"]];

/**
 * @param {AbortSignal} signal
 * @param {string} namespace
 */
export function workloadSources(signal, namespace) {
  return {
    pods: watchTable(signal, collection("api/v1", "pods", namespace)),
    controllers: WORKLOADS.map(([group, resource]) => ({
      id: `${resource}.${group}`,
      source: pollList(signal, 4000, collection(`apis/${group}/v1`, resource, namespace)),
    })),
  };
}

/**
 * @param {import("../lib/live.js").Table} pods
 * @returns {Problem[]}
 */
function failingPods({ columns, rows }) {
  const positions = ["Status", "Ready", "Restarts"].map((wanted) => columns.findIndex(({ name }) => name === wanted));
  return [...rows.values()].flatMap(({ cells, object: { metadata } }) => {
    const [text, readiness, restarts] = positions.map((at) => String(cells[at]));
    const [ready, containers] = readiness.split("/");
    const failed = toneOf(text) === "bad";
    const fine = text === "Running" ? ready === containers : toneOf(text) === "good";
    const waitingSince = metadata.deletionTimestamp ?? metadata.creationTimestamp;
    if (fine || (!failed && elapsed(waitingSince) < STARTUP_MS)) return [];
    const detail = `${ready} of ${containers} containers ready, ${plural(parseInt(restarts, 10) || 0, "restart")}`;
    return { id: "pods", metadata, state: { text: text === "Running" ? "Not ready" : text, tone: failed ? "bad" : "warn", detail } };
  });
}

/**
 * @param {Sources} sources
 * @returns {Problem[]}
 */
function problems({ pods, controllers }) {
  const failing = controllers.flatMap(({ id, source }) => (source.value ?? []).flatMap((object) => {
    const state = health(id, object);
    return state?.tone === "bad" || state?.tone === "warn" ? { id, metadata: object.metadata, state } : [];
  }));
  const all = [...failing, ...(pods.value ? failingPods(pods.value) : [])];
  return all.sort((a, b) => Number(b.state.tone === "bad") - Number(a.state.tone === "bad"));
}

/**
 * The kinds that have not been read, so that "no problems" is never claimed for them.
 * @param {Sources} sources
 */
const unread = ({ pods, controllers }) => [{ id: "pods", source: pods }, ...controllers].filter(({ source }) => !source.value);

/**
 * @param {Sources} sources
 * @returns {Health | undefined}
 */
export function workloadTile(sources) {
  const found = problems(sources);
  const detail = sources.pods.value && plural(sources.pods.value.rows.size, "pod");
  if (found.length) return { text: plural(found.length, "problem"), tone: found[0].state.tone, detail };
  if (!unread(sources).length) return { text: "Healthy", tone: "good", detail };
  const forbidden = unread(sources).some(({ source }) => hasCode(source.error, 403));
  return forbidden ? { text: "Unknown", tone: "neutral", detail: "No permission" } : undefined;
}

/**
 * @param {Sources} sources
 * @param {string} namespace
 */
export function problemsCard(sources, namespace) {
  const [found, missing] = [problems(sources), unread(sources)];
  const rows = found.slice(0, MAX_ROWS).map(({ id, metadata, state }) => ({
    key: metadata.uid,
    cells: [link(id, metadata.namespace, metadata.name), badge(state), kindById(id)?.kind, metadata.namespace, h("span", { class: "prose" }, state.detail)],
  }));
  const content = missing.length > sources.controllers.length ? loaded(sources.pods, () => null) : [
    rows.length ? table(["Name", "Status", "Kind", "Namespace", "Detail"], rows) : !missing.length && empty("Nothing is failing."),
    found.length > MAX_ROWS && empty(`And ${found.length - MAX_ROWS} more.`),
    missing.length > 0 && empty("Not checked: ", missing.map(({ id, source }) => `${id}${hasCode(source.error, 403) ? " (no permission)" : ""}`).join(", ")),
  ];
  return card("Failing workloads", content, { aside: muted(namespace ? `in ${namespace}` : "in all namespaces") });
}
