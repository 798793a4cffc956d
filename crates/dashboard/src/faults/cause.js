// The cause of a fault in plain words, from the status and the Events of its pod, workload or node.

import { lastSeen } from "../components/events.js";
import { containersOf } from "../console/containers.js";
import { elapsed, plural } from "../lib/format.js";
import { condition } from "../lib/health.js";
import { failureOf, rollbackOf } from "./find.js";
import { RECENT_EXIT_MS } from "./pods.js";

/** @typedef {import("../lib/kinds.js").KubeObject} KubeObject */
/**
 * @typedef {object} Run A run of a container, whose log is worth showing.
 * @property {string} container
 * @property {boolean} previous Whether another run has started since.
 * @property {string} [endedId] Its container ID if it has ended, so that its log is final.
 */
/**
 * @typedef {object} Cause
 * @property {string} title
 * @property {string} [text]
 * @property {string} [message] The cluster's own words.
 * @property {Run} [run]
 */

const IMAGE_REASONS = /^(ErrImage|ImagePull|InvalidImageName)/;
/** @type {Record<string, string | undefined>} */
const WAITING_TITLES = {
  CreateContainerConfigError: "Bad configuration",
  CreateContainerError: "Cannot start",
  RunContainerError: "Cannot start",
  PostStartHookError: "Cannot start",
};
/** Of SIGKILL and SIGTERM. */
const KILLED_CODES = [137, 143];

/**
 * @param {KubeObject[]} events
 * @param {(event: KubeObject) => boolean} matches
 * @returns {KubeObject | undefined}
 */
const newest = (events, matches) => events.filter(matches).sort((a, b) => Date.parse(lastSeen(b)) - Date.parse(lastSeen(a)))[0];

/** @param {KubeObject[]} events */
const lastWarning = (events) => newest(events, ({ type }) => type === "Warning")?.message;

/**
 * @param {KubeObject[]} events
 * @param {RegExp} kinds Of probes.
 */
const probeFailure = (events, kinds) => newest(events, ({ reason, message }) => reason === "Unhealthy" && kinds.test(message));

/**
 * @param {any} spec The container's.
 * @param {any} status
 * @param {any} exit
 * @param {KubeObject[]} events
 * @returns {Cause}
 */
function exitCause({ name, resources }, { state, restartCount }, exit, events) {
  if (exit.reason === "StartError") return { title: "Cannot start", text: `The command of container ${name} cannot be run.`, message: exit.message };
  const run = { container: name, previous: Boolean(state?.running), endedId: exit.containerID };
  const restarts = restartCount ? ` (${plural(restartCount, "restart").replace(" ", "\u00a0")}).` : ".";
  if (exit.reason === "OOMKilled") {
    const limit = resources?.limits?.memory;
    const text = limit ? `Container ${name} exceeded its memory limit of ${limit}` : `Container ${name} was killed because its pod or node ran out of memory`;
    return { title: "Out of memory", text: text + restarts, run };
  }
  // Repeated Events are rate-limited, so the latest kill may have none.
  const kill = newest(events, ({ reason, message }) => reason === "Killing" && /failed \w+ probe/.test(message));
  if (kill && (KILLED_CODES.includes(exit.exitCode) || Date.parse(lastSeen(kill)) > Date.parse(exit.startedAt))) {
    const message = (probeFailure(events, /^(Liveness|Startup)/) ?? kill).message;
    return { title: "Failing probe", text: `Container ${name} was killed because its probe fails${restarts}`, message, run };
  }
  const title = restartCount || state?.waiting ? "Crashing" : "Failed";
  return { title, text: `Container ${name} exited with code ${exit.exitCode}${restarts}`, message: exit.message, run };
}

/**
 * @param {KubeObject} pod
 * @param {import("../console/containers.js").Container} container
 * @param {KubeObject[]} podEvents
 * @returns {Cause | undefined}
 */
function containerCause(pod, { name, role, status: known }, podEvents) {
  /** @type {any} */
  const status = known;
  const spec = [...(pod.spec.initContainers ?? []), ...pod.spec.containers].find((one) => one.name === name);
  if (!spec || !status) return undefined;
  const events = podEvents.filter(({ involvedObject }) => involvedObject.fieldPath?.endsWith(`{${name}}`));
  const { waiting, running, terminated } = status.state ?? {};
  if (IMAGE_REASONS.test(waiting?.reason)) {
    const message = waiting.message?.replace(/^Back-off pulling image "[^"]*": /, "");
    return { title: "Image unavailable", text: `Node ${pod.spec.nodeName} cannot get the image ${spec.image}.`, message };
  }
  if (waiting?.message && waiting.reason !== "CrashLoopBackOff") {
    return { title: WAITING_TITLES[waiting.reason] ?? "Not starting", text: `Container ${name} cannot be started.`, message: waiting.message };
  }
  if (terminated?.exitCode === 0 && (role === "init" || pod.spec.restartPolicy !== "Always")) return undefined;
  const exit = terminated ?? status.lastState?.terminated;
  if (exit && (!running || elapsed(exit.finishedAt) < RECENT_EXIT_MS)) return exitCause(spec, status, exit, events);
  if (!running || status.ready) return undefined;
  const run = { container: name, previous: false };
  if (role === "init") return { title: "Not starting", text: `Init container ${name} has not finished.`, run };
  const probe = status.started === false ? "startup" : "readiness";
  const message = probeFailure(events, new RegExp(`^${probe}`, "i"))?.message;
  return { title: "Failing probe", text: `Container ${name} runs, but has not passed its ${probe} probe.`, message, run };
}

/**
 * @param {KubeObject} pod
 * @param {KubeObject[]} events
 * @returns {Cause}
 */
export function podCause(pod, events) {
  const { deletionTimestamp, finalizers } = pod.metadata;
  if (deletionTimestamp) {
    const text = finalizers?.length ? `It waits for the finalizers ${finalizers.join(", ")}.` : "Its node has not confirmed that it has stopped.";
    return { title: "Stuck terminating", text, message: lastWarning(events) };
  }
  const { reason, message } = pod.status ?? {};
  if (reason) return { title: reason, message };
  if (!pod.spec.nodeName) {
    const unscheduled = condition(pod, "PodScheduled", "False");
    return { title: unscheduled?.reason === "Unschedulable" ? "No node fits" : "Not scheduled", message: unscheduled?.message };
  }
  const containers = containersOf(/** @type {any} */ (pod));
  // A container that has restarted and is ready again explains the least.
  containers.sort((a, b) => Number(Boolean(a.status?.ready)) - Number(Boolean(b.status?.ready)));
  const [cause] = containers.flatMap((container) => containerCause(pod, container, events) ?? []);
  if (cause) return cause;
  if (pod.status?.phase === "Running") return { title: "Not ready", message: condition(pod, "Ready", "False")?.message };
  return { title: "Not starting", message: lastWarning(events) ?? newest(events, () => true)?.message };
}

/**
 * For a workload none of whose pods is failing.
 * @param {KubeObject} workload
 * @param {KubeObject[]} events
 * @returns {Cause}
 */
export function workloadCause(workload, events) {
  const failure = failureOf(workload);
  const rollback = rollbackOf(workload);
  if (rollback && !failure) return { title: "Rolled back", text: "Its last update failed.", message: rollback.message };
  const refusal = newest(events, ({ reason }) => reason === "FailedCreate")?.message;
  if (!failure) return refusal ? { title: "Cannot create pods", message: refusal } : { title: "Unavailable", message: lastWarning(events) };
  const titles = new Map([["ReplicaFailure", "Cannot create pods"], ["Progressing", "Rollout stalled"]]);
  return { title: titles.get(failure.type) ?? "Failed", message: failure.message ?? failure.reason };
}

/**
 * @param {KubeObject | undefined} node
 * @param {KubeObject | undefined} pod One of its pods, whose fate is the example.
 * @returns {Cause}
 */
export function nodeCause(node, pod) {
  const unready = node && condition(node, "Ready", "False");
  const fate = pod && condition(pod, "quorate.dev/NodeUnavailable", "True")?.message;
  const message = pod && fate && `${pod.metadata.name}: ${fate}`;
  if (unready) return { title: "Node not ready", text: unready.message ?? unready.reason, message };
  return { title: "Node unreachable", text: "No master receives its heartbeats.", message };
}
