// Groups the symptoms of pods, workloads and nodes into faults: one for each node that is down, and
// one for each workload or bare pod that fails for another reason.

import { elapsed } from "../lib/format.js";
import { condition, health, replicas, toneOf } from "../lib/health.js";
import { STARTUP_MS, hasEnded, isCrashLooping, isFailing } from "./pods.js";

/** @typedef {import("../lib/kinds.js").KubeObject} KubeObject */
/** @typedef {import("./pods.js").PodRow} PodRow */
/** @typedef {{apiVersion: string, kind: string, namespace?: string, name: string}} Reference */
/** @typedef {{id: string, apiVersion: string, kind: string, object: KubeObject}} Workload */
/** @typedef {{subject: Reference, workload?: Workload, pods: PodRow[]}} Group */
/**
 * @typedef {object} Fault
 * @property {string} key
 * @property {Reference} subject A node, a workload or a bare pod.
 * @property {"bad" | "warn"} tone
 * @property {PodRow[]} pods The affected pods. The first is the one to examine.
 * @property {Workload} [workload]
 * @property {KubeObject} [node] Absent if the viewer may not list nodes.
 * @property {Reference[]} [affected] The workloads and bare pods on a node.
 */

/** A failed pod that has a successor is history once it is this old. */
const HISTORY_MS = 300_000;
/** How long an automatic rollback counts. Its condition stays until the next update. */
const ROLLBACK_MS = 3_600_000;

/** @param {Reference} reference */
const keyOf = ({ kind, namespace = "", name }) => `${namespace}/${name}/${kind}`;

/** @param {{metadata: import("../lib/kinds.js").Metadata}} object */
const controllerOf = ({ metadata }) => metadata.ownerReferences?.find(({ controller }) => controller);

/** @type {(a: Pick<KubeObject, "metadata">, b: Pick<KubeObject, "metadata">) => number} */
const newestFirst = ({ metadata: a }, { metadata: b }) =>
  ((a.creationTimestamp === b.creationTimestamp ? a.name < b.name : a.creationTimestamp > b.creationTimestamp) ? -1 : 1);

/**
 * A pod's workload, or the pod itself. A Deployment's ReplicaSet is named after it and the hash.
 * @param {PodRow} pod
 * @param {Map<string, Group>} groups
 * @returns {Reference}
 */
function subjectOf(pod, groups) {
  const { namespace, labels } = pod.metadata;
  const { apiVersion, kind, name } = controllerOf(pod) ?? { apiVersion: "v1", kind: "Pod", name: pod.metadata.name };
  const owner = { apiVersion, kind, namespace, name };
  const suffix = `-${labels?.["pod-template-hash"]}`;
  const deployed = kind === "ReplicaSet" && name.endsWith(suffix) && !groups.has(keyOf(owner));
  return deployed ? { ...owner, kind: "Deployment", name: name.slice(0, -suffix.length) } : owner;
}

/**
 * @param {PodRow[]} pods
 * @param {Workload[]} workloads
 * @returns {Group[]}
 */
function groupPods(pods, workloads) {
  /** @type {Map<string, Group>} */
  const groups = new Map();
  for (const workload of workloads) {
    const { apiVersion, kind, object: { metadata: { namespace, name } } } = workload;
    const subject = { apiVersion, kind, namespace, name };
    groups.set(keyOf(subject), { subject, workload, pods: [] });
  }
  for (const pod of pods) {
    const subject = subjectOf(pod, groups);
    const group = groups.get(keyOf(subject)) ?? { subject, pods: [] };
    group.pods.push(pod);
    groups.set(keyOf(subject), group);
  }
  return [...groups.values()];
}

/**
 * The Jobs whose failures no longer matter: complete ones, and a CronJob's runs before its last
 * finished one.
 * @param {Workload[]} workloads
 */
function settledJobs(workloads) {
  /** @type {Set<KubeObject>} */
  const settled = new Set();
  const finished = new Set();
  for (const job of workloads.filter(({ kind }) => kind === "Job").map(({ object }) => object).sort(newestFirst)) {
    const owner = controllerOf(job)?.uid;
    const complete = condition(job, "Complete", "True");
    if (complete || finished.has(owner)) settled.add(job);
    if (owner && (complete || condition(job, "Failed", "True"))) finished.add(owner);
  }
  return settled;
}

/**
 * A workload's own report that it has failed.
 * @param {KubeObject} workload
 */
export const failureOf = (workload) =>
  condition(workload, "ReplicaFailure", "True") ?? condition(workload, "Failed", "True") ?? condition(workload, "Progressing", "False");

/**
 * The condition of a Deployment whose last update was recently rolled back.
 * @param {KubeObject} workload
 */
export function rollbackOf(workload) {
  const rollback = condition(workload, "quorate.dev/RolledBack", "True");
  return rollback && elapsed(rollback.lastTransitionTime ?? 0) < ROLLBACK_MS ? rollback : undefined;
}

/**
 * Whether a workload lacks pods that its controller should have created by now.
 * @param {Workload} workload
 * @param {PodRow[]} pods
 */
function lacksPods({ kind, object }, pods) {
  const { metadata, spec, status = {} } = object;
  if (metadata.deletionTimestamp || spec.suspend || spec.paused || elapsed(metadata.creationTimestamp) < STARTUP_MS) return false;
  if (kind === "Job") return !pods.length && !status.active && !status.succeeded && spec.parallelism !== 0;
  const { desired, ready } = replicas(object);
  // A StatefulSet waits for each pod before it creates the next.
  return ready < desired && pods.length < desired && pods.every((pod) => pod.ready);
}

/**
 * The fault of a group that no node explains.
 * @param {Group} group Its pods are the current ones, newest first.
 * @returns {Fault | undefined}
 */
function faultOf({ subject, workload, pods }) {
  const failing = pods.filter(isFailing);
  failing.sort((a, b) => Number(Boolean(a.metadata.deletionTimestamp)) - Number(Boolean(b.metadata.deletionTimestamp)));
  const failed = workload && failureOf(workload.object);
  const short = workload && lacksPods(workload, pods);
  if (!failing.length && !failed && !short && !(workload && rollbackOf(workload.object))) return undefined;
  const severe = failed || failing.some((pod) => toneOf(pod.status) === "bad" || isCrashLooping(pod))
    || (workload && health(workload.id, workload.object)?.tone === "bad");
  const owner = workload && controllerOf(workload.object);
  const shown = owner?.kind === "CronJob" ? { ...owner, namespace: subject.namespace } : subject;
  return { key: keyOf(shown), subject: shown, tone: severe ? "bad" : "warn", pods: failing, workload };
}

/**
 * @param {string} name
 * @param {KubeObject} [node]
 * @returns {Fault}
 */
function nodeFault(name, node) {
  const subject = { apiVersion: "v1", kind: "Node", name };
  return { key: keyOf(subject), subject, tone: "bad", pods: [], affected: [], node };
}

/**
 * @param {PodRow[]} pods
 * @param {KubeObject[]} nodes
 * @returns {Map<string, Fault>} By node name.
 */
function nodeFaults(pods, nodes) {
  const faults = new Map(pods.filter(({ status }) => status === "NodeLost").map(({ node }) => [node, nodeFault(node)]));
  for (const node of nodes) {
    const { name, creationTimestamp } = node.metadata;
    if (!condition(node, "Ready", "True") && (faults.has(name) || elapsed(creationTimestamp) >= STARTUP_MS)) {
      faults.set(name, nodeFault(name, node));
    }
  }
  return faults;
}

/**
 * The faults: those of nodes first, then by severity and name.
 * @param {PodRow[]} pods
 * @param {Workload[]} workloads
 * @param {KubeObject[]} nodes
 * @returns {Fault[]}
 */
export function findFaults(pods, workloads, nodes) {
  const down = nodeFaults(pods, nodes);
  const settled = settledJobs(workloads);
  /** @type {Map<string, Fault>} */
  const others = new Map();
  for (const group of groupPods(pods, workloads)) {
    if (group.workload && settled.has(group.workload.object)) continue;
    const current = group.pods.sort(newestFirst).filter((pod, at) =>
      at === 0 || !hasEnded(pod) || elapsed(pod.metadata.creationTimestamp) < HISTORY_MS);
    const lost = new Set(current.filter((pod) => down.has(pod.node) && pod.status !== "Completed" && !hasEnded(pod)));
    const outages = new Set([...lost].flatMap((pod) => down.get(pod.node) ?? []));
    for (const pod of lost) down.get(pod.node)?.pods.push(pod);
    for (const outage of outages) outage.affected?.push(group.subject);
    // A replacement that fits nowhere, and the workload's own complaint, follow from the outage.
    const rest = lost.size ? current.filter((pod) => pod.node && !lost.has(pod)) : current;
    const fault = faultOf({ ...group, pods: rest });
    if (fault && (fault.pods.length || !lost.size) && !others.has(fault.key)) others.set(fault.key, fault);
  }
  /** @type {(a: Fault, b: Fault) => number} */
  const order = (a, b) => Number(b.tone === "bad") - Number(a.tone === "bad") || (a.key < b.key ? -1 : 1);
  return [...[...down.values()].sort(order), ...[...others.values()].sort(order)];
}
