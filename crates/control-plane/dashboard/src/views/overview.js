// The overview: the verdict and its findings, and figures on the control plane, nodes, backups and certificates.

import { electionTimeline, meter } from "../components/charts.js";
import { ago, badge, card, empty, link, loaded, muted, notice, table } from "../components/widgets.js";
import { faultsCard } from "../faults/card.js";
import { foldIntoNodes, groupFindings } from "../faults/group.js";
import { faultsOf, workloadLists, workloadsIn } from "../faults/sources.js";
import { pollStatus } from "../lib/control-plane.js";
import { h } from "../lib/dom.js";
import { bytes, duration, elapsed, plural, quantity } from "../lib/format.js";
import { health } from "../lib/health.js";
import { hasCode, read } from "../lib/http.js";
import { collection } from "../lib/kinds.js";
import { draw, poll, pollList, watchTable } from "../lib/live.js";
import { allNodesUsage } from "../lib/usage.js";
import { UNKNOWN, clusterHealth, currentVerdict, findingTone, findings, isProblem, lastVerdict, role, tolerance, worstTone } from "../lib/verdict.js";
import { namespaceHint } from "./shell.js";

/** @typedef {import("../lib/control-plane.js").Status} Status */
/** @typedef {import("../lib/health.js").Health} Health */
/** @typedef {import("../lib/kinds.js").KubeObject} KubeObject */
/** @typedef {import("../lib/verdict.js").Finding} Finding */
/**
 * @typedef {object} Volumes What `/ui/volumes` returns.
 * @property {number} total
 * @property {number} backedUp
 * @property {number | null} oldestBackup Unix seconds.
 * @property {number} unprotectedCount
 */
/**
 * @typedef {object} WhatIf What `/ui/whatif` returns.
 * @property {string} verdict
 * @property {boolean} critical
 * @property {number} unexamined
 */

const WHAT_IF_INTERVAL_MS = 10_000;
const MAX_NODES = 10;
const LISTED_ELECTIONS = 5;
/** The codes that colour each tile. */
const TOPICS = {
  masters: /^(Master|Store|Data|Scrub)|DataLoss|Controllers|SplitCluster|DiskStalled|ClockSkew|ApiAddress/,
  nodes: /^Node/,
  backups: /^Backup/,
  volumes: /^Volume(Backup|Restor|Lost|Unprotected)/,
  certificates: /Certificate|^CaExpir/,
};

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
 * A tile's figures, in the tone of the findings on its topic, which it names. Advice makes it grey.
 * @param {RegExp} topic
 * @param {string} text
 * @param {string} [detail]
 * @returns {Health}
 */
function figures(topic, text, detail) {
  const found = findings().filter(({ code }) => topic.test(code));
  const codes = [...new Set(found.filter(isProblem).map(({ code }) => code))];
  const tone = found.length && !codes.length ? "neutral" : worstTone(found);
  return { text, tone, detail: [codes.join(", "), detail].filter(Boolean).join("; ") };
}

/** @returns {Health} */
function controlPlaneTile() {
  const [verdict, state] = [currentVerdict(), tolerance()];
  if (!verdict || state === UNKNOWN) return UNKNOWN;
  const up = verdict.masters.filter(({ serving }) => serving).length;
  const shown = figures(TOPICS.masters, state.text, `${up} of ${verdict.masters.length} up, term ${verdict.term}`);
  return state.tone === "good" ? shown : { ...shown, ...state };
}

/**
 * The forecast is costly, so it is requested rarely, but at once when the masters' tolerance changes.
 * @param {AbortSignal} signal
 */
function pollWhatIf(signal) {
  /** @type {{basis: string, due: number, response: Promise<WhatIf>} | undefined} */
  let last;
  return poll(signal, 1000, async () => {
    const [basis, now] = [tolerance().text, performance.now()];
    if (!last || last.basis !== basis || now > last.due) {
      last = { basis, due: now + WHAT_IF_INTERVAL_MS, response: read("ui/whatif", { signal }) };
    }
    return { ...(await last.response), basis };
  });
}

/**
 * @param {WhatIf & {basis: string}} whatIf
 * @returns {Health | undefined}
 */
function lossTile({ verdict, critical, unexamined, basis }) {
  if (basis !== tolerance().text) return undefined;
  const detail = verdict[0].toUpperCase() + verdict.slice(1);
  if (critical) return { text: "At risk", tone: "warn", detail: `${detail}; see quorate whatif` };
  return unexamined ? { text: "Unknown", tone: "neutral", detail } : { text: "Survivable", tone: worstTone([]), detail };
}

/**
 * @param {Status} status
 * @returns {Health}
 */
function nodesTile({ nodesReady, nodesTotal }) {
  if (!nodesTotal) return { text: "None", tone: "neutral", detail: "Pods cannot run" };
  return figures(TOPICS.nodes, `${nodesReady} of ${nodesTotal} ready`);
}

/**
 * @param {Finding[]} found
 * @param {number} starting How many workloads have no ready pod yet.
 * @param {number | undefined} pods
 * @param {{id: string, source: {error?: unknown}}[]} unread The kinds for which "healthy" cannot be claimed.
 * @returns {Health | undefined}
 */
function applicationsTile(found, starting, pods, unread) {
  const refused = unread.filter(({ source }) => hasCode(source.error, 403)).map(({ id }) => id.split(".")[0]);
  const counted = pods === undefined ? undefined : plural(pods, "pod");
  const detail = refused.length ? `No permission${refused.length > 2 ? "" : ` for ${refused.join(" and ")}`}` : counted;
  const tone = worstTone(found);
  if (tone === "neutral") return { ...UNKNOWN, detail };
  if (found.length) return { text: plural(groupFindings(found).length, "problem"), tone, detail };
  if (starting) return { text: `${starting} starting`, tone: "neutral", detail };
  if (!unread.length) return { text: "Healthy", tone: "good", detail };
  return refused.length ? { text: "Unknown", tone: "neutral", detail } : undefined;
}

/**
 * @param {Status} status
 * @returns {Health}
 */
function backupTile(status) {
  if (!reports(status).length) return UNKNOWN;
  const newest = Math.max(...reports(status).map(({ lastBackup }) => lastBackup)) * 1000;
  const interval = Math.max(...reports(status).map(({ backupIntervalSeconds }) => backupIntervalSeconds)) * 1000;
  const isLocal = reports(status).every(({ lastUploadedBackup }) => lastUploadedBackup === null);
  const uploaded = Math.max(...reports(status).map(({ lastUploadedBackup }) => lastUploadedBackup ?? 0)) * 1000;
  const detail = [
    interval ? `Scheduled every ${duration(interval)}` : "Not scheduled",
    isLocal ? "none kept off the masters" : uploaded && `the newest in S3 is ${duration(elapsed(uploaded))} old`,
  ].filter(Boolean).join("; ");
  const shown = figures(TOPICS.backups, newest ? `${duration(elapsed(newest))} ago` : "None yet", detail);
  return !newest && shown.tone === "good" ? { ...shown, tone: "neutral" } : shown;
}

/**
 * @param {Volumes} volumes
 * @returns {Health}
 */
function volumeTile({ total, backedUp, oldestBackup, unprotectedCount }) {
  const detail = [
    oldestBackup && `Least recent ${duration(elapsed(oldestBackup * 1000))} ago`,
    unprotectedCount && `${unprotectedCount} unprotected`,
  ].filter(Boolean).join("; ");
  return figures(TOPICS.volumes, `${backedUp} of ${plural(total, "PVC")}`, detail);
}

/**
 * @param {Status} status
 * @returns {Health}
 */
function certificateTile(status) {
  const problems = findings().filter((one) => isProblem(one) && TOPICS.certificates.test(one.code));
  if (problems.length) return figures(TOPICS.certificates, plural(problems.length, "problem"));
  if (!reports(status).length) return UNKNOWN;
  const expiries = reports(status).map(({ certificateExpires }) => certificateExpires * 1000).filter(Boolean);
  if (!expiries.length) return { text: "None", tone: "neutral", detail: "The cluster runs without TLS" };
  return figures(TOPICS.certificates, `${duration(-elapsed(Math.min(...expiries)))} left`, "Earliest master");
}

/** @param {Status} status */
function masters(status) {
  const hasZones = status.members.some(({ zone }) => zone);
  const hasPriorities = new Set(status.members.map(({ leaderPriority }) => leaderPriority)).size > 1;
  const rows = status.members.map((master) => {
    const { name, lag, details } = master;
    const state = role(name);
    const cells = [
      h("strong", {}, name),
      badge(master.standby && state.text === "learner" ? { ...state, text: "standby" } : state),
      typeof lag === "number" && h("span", { title: "Raft log entries behind the leader" }, lag),
      details && (ago(details.lastBackup * 1000 || undefined) || "none"),
      details?.certificateExpires ? `${duration(-elapsed(details.certificateExpires * 1000))} left` : "",
      details && bytes(details.diskBytes),
      details?.version,
      ...(hasZones ? [master.zone] : []),
      ...(hasPriorities ? [String(master.leaderPriority)] : []),
    ];
    return { key: name, cells: cells.map((cell) => cell || muted("–")) };
  });
  const optional = [...(hasZones ? ["Zone"] : []), ...(hasPriorities ? ["Priority"] : [])];
  return table(["Name", "Role", "Lag", "Backup", "Certificate", "Disk", "Version", ...optional], rows);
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
 */
function nodeTable(nodes, usage) {
  if (!nodes.length) return empty("No node has joined yet.");
  const found = findings().filter((one) => isProblem(one) && one.subject.kind === "Node");
  const worst = new Map(found.reverse().map((one) => [one.subject.name, { text: one.code, tone: findingTone(one) }]));
  const rated = nodes.map((node) => ({ node, state: worst.get(node.metadata.name) ?? health("nodes", node) }));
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
  const controlPlane = pollStatus(signal);
  const nodes = pollList(signal, 3000, "api/v1/nodes");
  const usage = allNodesUsage(signal);
  /** @type {import("../lib/live.js").Source<Volumes>} */
  const volumes = poll(signal, 10_000, () => read("ui/volumes", { signal }));
  const whatIf = pollWhatIf(signal);
  const pods = watchTable(signal, collection("api/v1", "pods", namespace));
  const lists = workloadLists(signal, namespace);
  const [clusterCard, applicationsCard, adviceCard] = ["Cluster", "Applications", "Advice"].map((heading) => faultsCard(signal, heading));
  draw(signal, root, () => {
    const status = controlPlane.value;
    const shown = findings().filter(({ section, subject }) => section === "cluster" || !namespace || [namespace, ""].includes(subject.namespace));
    const cluster = groupFindings(shown.filter((one) => isProblem(one) && one.section === "cluster"));
    const applications = shown.filter((one) => isProblem(one) && one.section !== "cluster");
    const starting = shown.filter(({ code }) => code === "WorkloadStarting").length;
    const unexplained = foldIntoNodes(cluster, applications);
    const omitted = lastVerdict.value?.omitted ?? 0;
    const { text, tone } = clusterHealth();
    const unread = [{ id: "pods", source: pods }, ...lists].filter(({ source }) => !source.value);
    return [
      h("div", { class: "toolbar" }, h("h1", {}, "Overview"), h("span", { id: "verdict" }, badge({ text: `Cluster: ${text}`, tone }))),
      !namespace && hasCode(pods.error, 403) && namespaceHint(),
      clusterCard(cluster),
      applicationsCard(faultsOf(unexplained, pods, workloadsIn(lists)), namespace ? `in ${namespace}` : "in all namespaces"),
      omitted > 0 && notice("warn", `There are too many findings: the masters have left out ${omitted}.`),
      h("div", { class: "tiles", "data-key": "tiles" },
        tile("Control plane", controlPlaneTile()),
        whatIf.value && !whatIf.error && tile("Machine loss", lossTile(whatIf.value)),
        tile("Nodes", status && nodesTile(status)),
        tile("Applications", applicationsTile(applications, starting, pods.value?.rows.size, unread)),
        tile("Last backup", status && backupTile(status)),
        volumes.value && volumes.value.total > 0 && tile("Volume backups", volumeTile(volumes.value)),
        tile("Certificates", status && certificateTile(status))),
      h("div", { class: "grid uneven", "data-key": "cards" },
        card("Masters", loaded(controlPlane, masters), { half: true, aside: status?.name && muted(`as seen by ${status.name}`) }),
        card("Elections", loaded(controlPlane, elections), { half: true }),
        card("Nodes", loaded(nodes, (items) => nodeTable(items, usage)))),
      adviceCard(groupFindings(shown.filter((one) => !isProblem(one)))),
    ];
  });
}
