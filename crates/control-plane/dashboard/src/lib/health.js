// An object's own status in a word, for badges. Whether it is a problem is up to the verdict.

/** @typedef {"good" | "warn" | "bad" | "accent" | "neutral"} Tone */
/** @typedef {{text: string, tone: Tone, detail?: string}} Health */
/** @typedef {import("./kinds.js").KubeObject} KubeObject */

const GOOD = /^(Running|Ready|Active|Bound|Available|Completed?|Succeeded)$/;
const BAD = /Err|Fail|BackOff|NotReady|Unknown|Evicted|Lost|OOMKilled|Unschedulable|Invalid|Exceeded|ExitCode|CannotRun|OutOf/;
const WAITING = /Pending|Creating|Init|Terminating|Warning|Disabled|Gated|Suspended/;

/**
 * The tone of a status word.
 * @param {string} text
 * @returns {Tone}
 */
export function toneOf(text) {
  if (GOOD.test(text)) return "good";
  if (BAD.test(text)) return "bad";
  return WAITING.test(text) ? "warn" : "neutral";
}

/**
 * @param {string} text
 * @param {string} [detail]
 * @returns {Health}
 */
const labelled = (text, detail) => ({ text, tone: toneOf(text), detail });

/**
 * A condition of the object, if it has that status.
 * @param {KubeObject} object
 * @param {string} type
 * @param {"True" | "False"} status
 * @returns {{type: string, reason?: string, message?: string, lastTransitionTime?: string} | undefined}
 */
export const condition = (object, type, status) =>
  object.status?.conditions?.find((/** @type {any} */ one) => one.type === type && one.status === status);

/**
 * @param {any} status A ContainerStatus.
 * @returns {Health}
 */
export function containerHealth(status) {
  const { waiting, running, terminated } = status?.state ?? {};
  if (running) return status.ready ? labelled("Running") : { text: "Running, not ready", tone: "warn" };
  if (!terminated) return labelled(waiting?.reason ?? "Pending", waiting?.message);
  const detail = [`Exit code ${terminated.exitCode}`, terminated.message].filter(Boolean).join(": ");
  return { text: terminated.reason ?? "Terminated", tone: terminated.exitCode ? "bad" : "good", detail };
}

/**
 * @param {KubeObject} pod
 * @returns {Health}
 */
function podHealth(pod) {
  const { phase = "Pending", reason, message, initContainerStatuses, containerStatuses } = pod.status ?? {};
  if (phase === "Succeeded") return labelled("Completed");
  if (reason) return labelled(reason, message);
  const unscheduled = condition(pod, "PodScheduled", "False");
  if (unscheduled) return labelled(unscheduled.reason ?? "Pending", unscheduled.message);
  const containers = [...(initContainerStatuses ?? []), ...(containerStatuses ?? [])].map(containerHealth);
  const worst = containers.find(({ tone }) => tone === "bad") ?? containers.find(({ tone }) => tone !== "good");
  if (worst) return worst;
  const unready = phase === "Running" && condition(pod, "Ready", "False");
  return unready ? { text: "Running, not ready", tone: "warn", detail: unready.message } : labelled(phase);
}

/**
 * The wanted, ready and up-to-date pods of a Deployment, StatefulSet, DaemonSet or ReplicaSet.
 * @param {KubeObject} workload
 * @returns {{desired: number, ready: number, updated: number}}
 */
export function replicas({ spec, status = {} }) {
  return {
    desired: spec.replicas ?? status.desiredNumberScheduled ?? 0,
    ready: status.readyReplicas ?? status.numberReady ?? 0,
    updated: status.updatedReplicas ?? status.updatedNumberScheduled ?? 0,
  };
}

/**
 * @param {KubeObject} workload
 * @returns {Health}
 */
function workloadHealth(workload) {
  const { desired, ready, updated } = replicas(workload);
  const detail = `${ready} of ${desired} pods ready`;
  const failure = condition(workload, "ReplicaFailure", "True") ?? condition(workload, "Progressing", "False");
  if (failure) return { text: failure.reason ?? "Failed", tone: "bad", detail: failure.message ?? detail };
  if (ready < desired) return ready ? { text: "Degraded", tone: "warn", detail } : { text: "Unavailable", tone: "bad", detail };
  if (workload.spec.paused) return { text: "Paused", tone: "neutral" };
  const { strategy, updateStrategy } = workload.spec;
  const rolls = strategy || (updateStrategy?.type === "RollingUpdate" && !updateStrategy.rollingUpdate?.partition);
  if (rolls && (updated < desired || workload.status?.replicas > desired)) {
    return { text: "Rolling out", tone: "warn", detail: `${updated} of ${desired} pods updated` };
  }
  return desired ? labelled("Available") : { text: "No replicas", tone: "neutral" };
}

/**
 * @param {KubeObject} job
 * @returns {Health}
 */
function jobHealth(job) {
  const failed = condition(job, "Failed", "True");
  if (failed) return labelled("Failed", failed.message ?? failed.reason);
  if (condition(job, "Complete", "True")) return labelled("Complete");
  return job.spec.suspend ? { text: "Suspended", tone: "neutral" } : labelled("Running");
}

/**
 * @param {KubeObject} node
 * @returns {Health}
 */
function nodeHealth(node) {
  if (!condition(node, "Ready", "True")) return labelled("NotReady", condition(node, "Ready", "False")?.message);
  const pressure = ["MemoryPressure", "DiskPressure", "PIDPressure"].find((type) => condition(node, type, "True"));
  if (pressure) return { text: pressure, tone: "warn" };
  return node.spec?.unschedulable ? { text: "Cordoned", tone: "warn" } : labelled("Ready");
}

/** @type {Record<string, ((object: KubeObject) => Health) | undefined>} */
const CHECKS = {
  pods: podHealth,
  nodes: nodeHealth,
  "deployments.apps": workloadHealth,
  "statefulsets.apps": workloadHealth,
  "daemonsets.apps": workloadHealth,
  "replicasets.apps": workloadHealth,
  "jobs.batch": jobHealth,
  "cronjobs.batch": ({ spec }) => labelled(spec.suspend ? "Suspended" : "Active"),
};

/**
 * @param {string} id The kind's.
 * @param {KubeObject} object
 * @returns {Health | undefined} Nothing if the object has no status that says it.
 */
export function health(id, object) {
  if (object.metadata.deletionTimestamp) return labelled("Terminating");
  const check = CHECKS[id];
  if (check) return check(object);
  return typeof object.status?.phase === "string" ? labelled(object.status.phase) : undefined;
}
