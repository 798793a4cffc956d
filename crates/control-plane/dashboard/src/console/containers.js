// A pod's containers, and the picker that the log viewer and the terminal share.

import { h } from "../lib/dom.js";

/** @typedef {{exitCode: number, reason?: string, finishedAt?: string, containerID?: string}} Terminated */
/** @typedef {{running?: object, waiting?: {reason?: string}, terminated?: Terminated}} State */
/** @typedef {{name: string, restartCount: number, ready?: boolean, containerID?: string, state?: State, lastState?: State}} Status */
/** @typedef {{name: string, restartPolicy?: string}} Spec */
/**
 * @typedef {object} Pod
 * @property {{uid: string, annotations?: Record<string, string>}} metadata
 * @property {{containers: Spec[], initContainers?: Spec[], ephemeralContainers?: Spec[]}} spec
 * @property {{phase?: string, containerStatuses?: Status[], initContainerStatuses?: Status[],
 *   ephemeralContainerStatuses?: Status[]}} [status]
 */
/** @typedef {{name: string, role: "init" | "sidecar" | "app" | "ephemeral", status?: Status}} Container */
/** @typedef {{namespace: string, pod: string}} PodName */

const DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container";

/** @param {PodName} name */
export const podPath = ({ namespace, pod }) =>
  `api/v1/namespaces/${encodeURIComponent(namespace)}/pods/${encodeURIComponent(pod)}`;

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/**
 * All containers, in the order in which they start.
 * @param {Pod} pod
 * @returns {Container[]}
 */
export function containersOf({ spec, status = {} }) {
  const statuses = [status.initContainerStatuses, status.containerStatuses, status.ephemeralContainerStatuses].flat();
  /** @type {(name: string, role: Container["role"]) => Container} */
  const container = (name, role) => ({ name, role, status: statuses.find((one) => one?.name === name) });
  return [
    ...(spec.initContainers ?? []).map(({ name, restartPolicy }) =>
      container(name, restartPolicy === "Always" ? "sidecar" : "init"),
    ),
    ...spec.containers.map((one) => container(one.name, "app")),
    ...(spec.ephemeralContainers ?? []).map((one) => container(one.name, "ephemeral")),
  ];
}

/**
 * The init container that the pod is waiting for, or else the one that kubectl would choose.
 * @param {Pod} pod
 */
function defaultContainer(pod) {
  const all = containersOf(pod);
  const blocking = all.find(
    ({ role, status }) => role === "init" && status?.containerID && status.state?.terminated?.exitCode !== 0,
  );
  const annotated = all.find(({ name }) => name === pod.metadata.annotations?.[DEFAULT_CONTAINER]);
  return (blocking ?? annotated ?? pod.spec.containers[0]).name;
}

/**
 * Offers a pod's containers in a picker, and selects the default one.
 * @param {HTMLSelectElement} picker
 * @param {Pod} pod
 */
export function fillPicker(picker, pod) {
  const options = containersOf(pod).map(({ name, role }) =>
    h("option", { value: name }, role === "app" ? name : `${name} (${role})`),
  );
  picker.replaceChildren(...options);
  picker.value = defaultContainer(pod);
}
