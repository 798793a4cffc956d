// The overview: faults, control plane, nodes, backups and certificates.

import { electionTimeline, meter } from "../components/charts.js";
import { ago, badge, card, empty, link, loaded, muted, notice, table } from "../components/widgets.js";
import { faultsCard } from "../faults/card.js";
import { affectsWorkloads, faultsIn, workloadLists } from "../faults/sources.js";
import { controlPlane, role, tolerance } from "../lib/control-plane.js";
import { h } from "../lib/dom.js";
import { bytes, duration, elapsed, plural, quantity } from "../lib/format.js";
import { health } from "../lib/health.js";
import { hasCode, read } from "../lib/http.js";
import { collection } from "../lib/kinds.js";
import { draw, poll, pollList, watchTable } from "../lib/live.js";
import { nodeNotices, noticeLines } from "../lib/node-notices.js";
import { allNodesUsage } from "../lib/usage.js";
import { namespaceHint } from "./shell.js";

/** @typedef {import("../lib/control-plane.js").Status} Status */
/** @typedef {import("../lib/health.js").Health} Health */
/** @typedef {import("../lib/kinds.js").KubeObject} KubeObject */
/**
 * @typedef {object} Volumes What `/ui/volumes` returns.
 * @property {number} total
 * @property {number} backedUp
 * @property {number | null} oldestBackup Unix seconds.
 * @property {number} unprotectedCount
 * @property {string[]} warnings
 */
/**
 * @typedef {object} WhatIf What `/ui/whatif` returns.
 * @property {string} verdict
 * @property {boolean} critical
 * @property {number} unexamined
 */

const MAX_NODES = 10;
const LISTED_ELECTIONS = 5;
/** A certificate is renewed at half of its lifetime, so one that expires this soon needs a look. */
const EXPIRY_WARNING_MS = 7 * 86_400_000;

/**
 * @param {string} label
 * @param {Health | undefined} state
 */
const tile = (label, state) =>
  h("section", { class: `tile ${state?.tone ?? "neutral"}`, "aria-label": `${label} summary` },
    h("h2", {}, label), h("strong", {}, state?.text ?? "…"), muted(state?.detail));

/** @param {Status} status */
const reports = (status) => status.members.flatMap(({ details }) => details ?? []);

/**
 * @param {Status} status
 * @returns {Health}
 */
function controlPlaneTile(status) {
  const up = status.members.filter((master) => master.answers).length;
  return { detail: `${up} of ${status.members.length} up, term ${status.term}`, ...tolerance(status) };
}

/**
 * @param {WhatIf} whatIf
 * @returns {Health}
 */
function lossTile({ verdict, critical, unexamined }) {
  const detail = verdict[0].toUpperCase() + verdict.slice(1);
  if (critical) return { text: "At risk", tone: "warn", detail: `${detail}; see quorate whatif` };
  return unexamined ? { text: "Unknown", tone: "neutral", detail } : { text: "Survivable", tone: "good", detail };
}

/**
 * @param {Status} status
 * @param {Set<string>} broken Ready nodes with a network problem.
 * @returns {Health}
 */
function nodesTile({ nodesReady, nodesTotal }, broken) {
  const down = nodesTotal - nodesReady;
  if (!nodesTotal) return { text: "None", tone: "warn", detail: "Pods cannot run" };
  const faults = [down && `${down} not ready`, broken.size && `${broken.size} with a network problem`].filter(Boolean).join(", ");
  return { text: `${nodesReady} of ${nodesTotal} ready`, tone: faults ? "bad" : "good", detail: faults || "All are reporting" };
}

/**
 * @param {import("../faults/find.js").Fault[]} faults
 * @param {number | undefined} pods
 * @param {{id: string, source: {error?: unknown}}[]} unread The kinds for which "healthy" cannot be claimed.
 * @returns {Health | undefined}
 */
function workloadTile(faults, pods, unread) {
  const refused = unread.filter(({ source }) => hasCode(source.error, 403)).map(({ id }) => id.split(".")[0]);
  const counted = pods === undefined ? undefined : plural(pods, "pod");
  const detail = refused.length ? `No permission${refused.length > 2 ? "" : ` for ${refused.join(" and ")}`}` : counted;
  if (faults.length) return { text: plural(faults.length, "problem"), tone: faults[0].tone, detail };
  if (!unread.length) return { text: "Healthy", tone: "good", detail };
  return refused.length ? { text: "Unknown", tone: "neutral", detail } : undefined;
}

/**
 * @param {Status} status
 * @returns {Health}
 */
function backupTile(status) {
  if (!reports(status).length) return { text: "Unknown", tone: "neutral" };
  const newest = Math.max(...reports(status).map(({ lastBackup }) => lastBackup)) * 1000;
  const interval = Math.max(...reports(status).map(({ backupIntervalSeconds }) => backupIntervalSeconds)) * 1000;
  const isLocal = reports(status).every(({ lastUploadedBackup }) => lastUploadedBackup === null);
  const uploaded = Math.max(...reports(status).map(({ lastUploadedBackup }) => lastUploadedBackup ?? 0)) * 1000;
  const detail = [
    interval ? `Scheduled every ${duration(interval)}` : "Not scheduled",
    isLocal ? "none kept off the masters" : uploaded && `the newest in S3 is ${duration(elapsed(uploaded))} old`,
  ].filter(Boolean).join("; ");
  if (!newest) return { text: "None yet", tone: "warn", detail };
  const isLate = elapsed(uploaded || newest) > 2 * interval;
  return { text: `${duration(elapsed(newest))} ago`, tone: isLocal || isLate ? "warn" : "good", detail };
}

/**
 * @param {Volumes} volumes
 * @returns {Health}
 */
function volumeTile({ total, backedUp, oldestBackup, unprotectedCount, warnings }) {
  const detail = [
    oldestBackup && `Least recent ${duration(elapsed(oldestBackup * 1000))} ago`,
    unprotectedCount && `${unprotectedCount} unprotected`,
  ].filter(Boolean).join("; ");
  return { text: `${backedUp} of ${plural(total, "PVC")}`, tone: warnings.length ? "warn" : "good", detail };
}

/**
 * @param {Status} status
 * @returns {Health}
 */
function certificateTile(status) {
  if (!reports(status).length) return { text: "Unknown", tone: "neutral" };
  const expiries = reports(status).map(({ certificateExpires }) => certificateExpires * 1000).filter(Boolean);
  if (!expiries.length) return { text: "None", tone: "neutral", detail: "The cluster runs without TLS" };
  const left = -elapsed(Math.min(...expiries));
  const detail = "Earliest master";
  if (left <= 0) return { text: "Expired", tone: "bad", detail };
  return { text: `${duration(left)} left`, tone: left < EXPIRY_WARNING_MS ? "warn" : "good", detail };
}

/** @param {Status} status */
function masters(status) {
  const rows = status.members.map((master) => {
    const { name, lag, details } = master;
    const cells = [
      h("strong", {}, name),
      badge(role(status, master)),
      typeof lag === "number" && h("span", { title: "Raft log entries behind the leader" }, lag),
      details && (ago(details.lastBackup * 1000 || undefined) || "none"),
      details?.certificateExpires ? `${duration(-elapsed(details.certificateExpires * 1000))} left` : "",
      details && bytes(details.diskBytes),
      details?.version,
    ];
    return { key: name, cells: cells.map((cell) => cell || muted("–")) };
  });
  return table(["Name", "Role", "Lag", "Backup", "Certificate", "Disk", "Version"], rows);
}

/** @param {Status} status */
function elections({ members, leader: current, elections: seen, receivedAt }) {
  if (!seen?.length) return empty("No election is on record.");
  const entries = seen.slice(0, LISTED_ELECTIONS).map(({ term, leader, ageMs, exact }) =>
    h("li", {}, h("span", {}, muted(`Term ${term} `), h("strong", {}, leader), exact ? " was elected" : " first seen as leader"),
      muted(ago(receivedAt - ageMs))));
  const led = members.some(({ name, answers }) => answers && name === current);
  return [electionTimeline(members.map(({ name }) => name), seen, led), h("ol", { class: "entries" }, entries)];
}

/**
 * The nodes that need attention first.
 * @param {KubeObject[]} nodes
 * @param {ReturnType<typeof allNodesUsage>} usage
 * @param {Set<string>} broken Ready nodes with a network problem.
 */
function nodeTable(nodes, usage, broken) {
  if (!nodes.length) return empty("No node has joined yet.");
  /** @type {Health} */
  const networkProblem = { text: "Network problem", tone: "bad" };
  const rated = nodes.map((node) => ({ node, state: broken.has(node.metadata.name) ? networkProblem : health("nodes", node) }));
  rated.sort((a, b) => Number(a.state?.tone === "good") - Number(b.state?.tone === "good"));
  const rows = rated.slice(0, MAX_NODES).map(({ node, state }) => {
    const { name } = node.metadata;
    const sample = usage.value?.get(name);
    const meters = /** @type {const} */ (["cpu", "memory"]).map((resource) => sample
      ? meter(resource, sample[resource], quantity(node.status?.capacity?.[resource]))
      : muted(hasCode(usage.error, 403) ? "no permission" : "–"));
    return { key: name, cells: [link("nodes", "", name), badge(state), ...meters] };
  });
  return [
    table(["Name", "Status", "CPU", "Memory"], rows),
    nodes.length > MAX_NODES && empty(h("a", { href: "#api/v1/nodes" }, `All ${plural(nodes.length, "node")}`)),
  ];
}

/** @type {import("../router.js").View} */
export function overview(root, { namespace }, signal) {
  const nodes = pollList(signal, 3000, "api/v1/nodes");
  const usage = allNodesUsage(signal);
  /** @type {import("../lib/live.js").Source<Volumes>} */
  const volumes = poll(signal, 10_000, () => read("ui/volumes", { signal }));
  /** @type {import("../lib/live.js").Source<WhatIf>} */
  const whatIf = poll(signal, 10_000, () => read("ui/whatif", { signal }));
  const pods = watchTable(signal, collection("api/v1", "pods", namespace));
  const lists = workloadLists(signal, namespace);
  const problems = faultsCard(signal);
  draw(signal, root, () => {
    const status = controlPlane.value;
    const warnings = new Set(status && reports(status).flatMap((details) => details.warnings));
    const notices = nodeNotices(nodes.value ?? []);
    const broken = new Set(notices.filter(({ tone }) => tone === "bad").map(({ node }) => node));
    const faults = faultsIn(pods, lists, nodes.value);
    const unread = [{ id: "pods", source: pods }, ...lists].filter(({ source }) => !source.value);
    return [
      h("h1", {}, "Overview"),
      !namespace && hasCode(pods.error, 403) && namespaceHint(),
      noticeLines(notices, "bad").map((text) => notice("bad", text)),
      problems(faults, namespace ? `in ${namespace}` : "in all namespaces"),
      [...warnings, ...(volumes.value?.warnings ?? []), ...noticeLines(notices, "warn")].map((text) => notice("warn", text)),
      h("div", { class: "tiles", "data-key": "tiles" },
        tile("Control plane", status && controlPlaneTile(status)),
        whatIf.value && !whatIf.error && tile("Machine loss", lossTile(whatIf.value)),
        tile("Nodes", status && nodesTile(status, broken)),
        tile("Workloads", workloadTile(faults.filter(affectsWorkloads), pods.value?.rows.size, unread)),
        tile("Last backup", status && backupTile(status)),
        volumes.value && volumes.value.total > 0 && tile("Volume backups", volumeTile(volumes.value)),
        tile("Certificates", status && certificateTile(status))),
      h("div", { class: "grid uneven", "data-key": "cards" },
        card("Masters", loaded(controlPlane, masters), { half: true, aside: status?.name && muted(`as seen by ${status.name}`) }),
        card("Elections", loaded(controlPlane, elections), { half: true }),
        card("Nodes", loaded(nodes, (items) => nodeTable(items, usage, broken)))),
    ];
  });
}
