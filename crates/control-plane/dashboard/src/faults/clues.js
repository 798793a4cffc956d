// What a pod's status and Events add to a finding. The masters' rules read neither Events nor logs.

import { lastSeen } from "../components/events.js";
import { condition } from "../lib/health.js";

/** @typedef {import("../lib/kinds.js").KubeObject} KubeObject */
/**
 * @typedef {object} Run A run of a container, whose log is worth showing.
 * @property {string} container
 * @property {boolean} previous Whether another run has started since.
 * @property {string} [endedId] Its container ID if it has ended, so that its log is final.
 */

/**
 * The limit of a container that has run out of memory.
 * @param {KubeObject} pod
 */
function memoryLimit({ spec, status }) {
  const killed = [...(status?.initContainerStatuses ?? []), ...(status?.containerStatuses ?? [])]
    .find(({ state, lastState }) => (state?.terminated ?? lastState?.terminated)?.reason === "OOMKilled");
  const limit = [...(spec.initContainers ?? []), ...spec.containers].find(({ name }) => name === killed?.name)?.resources?.limits?.memory;
  return limit && `Container ${killed.name} has a memory limit of ${limit}.`;
}

/**
 * The most telling message about a pod or workload. A `BackOff` Event only repeats its state.
 * @param {KubeObject | undefined} pod
 * @param {KubeObject[]} events
 * @returns {string | undefined}
 */
export function lastWarning(pod, events) {
  const warnings = events.filter(({ type, reason }) => type === "Warning" && reason !== "BackOff"
    && !(reason === "FailedScheduling" && pod?.spec.nodeName));
  warnings.sort((a, b) => Date.parse(lastSeen(b)) - Date.parse(lastSeen(a)));
  return (pod && (condition(pod, "quorate.dev/NodeUnavailable", "True")?.message ?? memoryLimit(pod))) ?? warnings[0]?.message;
}

/**
 * The run of a container that is not ready, or else of one that has restarted.
 * @param {KubeObject} pod
 * @returns {Run | undefined}
 */
export function runToShow(pod) {
  if (condition(pod, "quorate.dev/NodeUnavailable", "True")) return undefined;
  const { initContainerStatuses = [], containerStatuses = [] } = pod.status ?? {};
  const all = [...initContainerStatuses, ...containerStatuses];
  const status = all.find(({ ready, state }) => !ready && state?.terminated?.exitCode !== 0) ?? all.find(({ restartCount }) => restartCount);
  if (!status) return undefined;
  const { name: container, ready, state: { running, terminated } = {}, lastState } = status;
  const exit = terminated ?? lastState?.terminated;
  if (running && !ready) return { container, previous: false };
  return exit && { container, previous: Boolean(running), endedId: exit.containerID };
}
