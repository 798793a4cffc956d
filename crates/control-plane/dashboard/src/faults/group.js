// Arranges findings for display: one fault for each subject, with the pods that can show more.

/** @typedef {import("../lib/kinds.js").KubeObject} KubeObject */
/** @typedef {import("../lib/verdict.js").Finding} Finding */
/** @typedef {import("../lib/verdict.js").Subject} Subject */
/** @typedef {import("./pods.js").PodRow} PodRow */
/** @typedef {{id: string, apiVersion: string, kind: string, object: KubeObject}} Workload */
/**
 * @typedef {object} Fault
 * @property {string} key
 * @property {Subject} subject
 * @property {Finding[]} findings The most severe first.
 * @property {Finding[]} [effects] The applications' findings that a node's failure explains.
 * @property {PodRow} [pod] The pod to examine.
 * @property {Workload} [workload]
 */

/** @param {{kind: string, namespace?: string, name: string}} subject */
export const keyOf = ({ kind, namespace = "", name }) => `${namespace}/${name}/${kind}`;

/**
 * The keys of an object and its controllers. A ReplicaSet is named after its Deployment, and a Job
 * after its CronJob.
 * @param {string} kind
 * @param {import("../lib/kinds.js").Metadata} metadata
 */
export function lineage(kind, { namespace, name, ownerReferences }) {
  const owner = ownerReferences?.find(({ controller }) => controller);
  const above = owner && new Map([["ReplicaSet", "Deployment"], ["Job", "CronJob"]]).get(owner.kind);
  const chain = [{ kind, name }, owner, above && { kind: above, name: owner.name.replace(/-[^-]+$/, "") }];
  return chain.flatMap((one) => (one ? keyOf({ ...one, namespace }) : []));
}

/**
 * Whether `a` shows more than `b`: it is not ready, has restarted more often, or is newer.
 * @type {(a: PodRow, b: PodRow) => boolean}
 */
const showsMore = (a, b) => (Number(b.ready) - Number(a.ready) || a.restarts - b.restarts
  || a.metadata.creationTimestamp.localeCompare(b.metadata.creationTimestamp)) > 0;

/**
 * @param {Finding[]} findings
 * @param {PodRow[]} [pods]
 * @param {Workload[]} [workloads]
 * @returns {Fault[]} In the order of the findings.
 */
export function groupFindings(findings, pods = [], workloads = []) {
  /** @type {Map<string, Fault>} */
  const faults = new Map();
  for (const finding of findings) {
    const { subject } = finding;
    const key = keyOf(subject);
    if (!faults.has(key)) faults.set(key, { key, subject, findings: [] });
    faults.get(key)?.findings.push(finding);
  }
  for (const workload of workloads) {
    const fault = faults.get(keyOf({ ...workload.object.metadata, kind: workload.kind }));
    if (fault) fault.workload = workload;
  }
  for (const pod of pods.filter(({ ready, restarts, status }) => restarts > 0 || (!ready && status !== "Completed"))) {
    for (const fault of lineage("Pod", pod.metadata).flatMap((key) => faults.get(key) ?? [])) {
      if (!fault.pod || showsMore(pod, fault.pod)) fault.pod = pod;
    }
  }
  return [...faults.values()];
}

/**
 * Moves the findings that a node's failure explains into that node's fault.
 * @param {Fault[]} faults The cluster's.
 * @param {Finding[]} findings The applications'.
 * @returns {Finding[]} The others.
 */
export function foldIntoNodes(faults, findings) {
  const nodes = new Map(faults.filter(({ subject }) => subject.kind === "Node" && subject.name).map((fault) => [fault.subject.name, fault]));
  for (const finding of findings) {
    const node = nodes.get(finding.machine);
    if (node) (node.effects ??= []).push(finding);
  }
  return findings.filter(({ machine }) => !nodes.has(machine));
}
