// The lists in which faults are found.

import { withQuery } from "../lib/http.js";
import { collection } from "../lib/kinds.js";
import { pollList } from "../lib/live.js";
import { findFaults } from "./find.js";
import { podRows } from "./pods.js";

/** @typedef {import("../lib/kinds.js").KubeObject} KubeObject */
/** @typedef {ReturnType<typeof workloadLists>} WorkloadLists */

const POLL_MS = 4000;
const KINDS = [
  { id: "deployments.apps", apiVersion: "apps/v1", kind: "Deployment" },
  { id: "statefulsets.apps", apiVersion: "apps/v1", kind: "StatefulSet" },
  { id: "daemonsets.apps", apiVersion: "apps/v1", kind: "DaemonSet" },
  { id: "jobs.batch", apiVersion: "batch/v1", kind: "Job" },
];

/**
 * @param {AbortSignal} signal
 * @param {string} namespace Empty for all.
 * @param {string} [labelSelector]
 */
export const workloadLists = (signal, namespace, labelSelector) => KINDS.map((kind) => {
  const path = withQuery(collection(`apis/${kind.apiVersion}`, kind.id.split(".")[0], namespace), { labelSelector });
  return { ...kind, source: pollList(signal, POLL_MS, path) };
});

/**
 * @param {WorkloadLists} lists
 * @returns {import("./find.js").Workload[]}
 */
export const workloadsIn = (lists) => lists.flatMap(({ source, ...kind }) => (source.value ?? []).map((object) => ({ ...kind, object })));

/**
 * The faults of these pods and workloads; none until each list has been read or has failed.
 * @param {import("../lib/live.js").Source<import("../lib/live.js").Table>} pods
 * @param {WorkloadLists} lists
 * @param {KubeObject[]} [nodes]
 */
export function faultsIn(pods, lists, nodes = []) {
  const answered = [pods, ...lists.map(({ source }) => source)].every(({ value, error }) => value || error);
  return answered ? findFaults(pods.value ? podRows(pods.value) : [], workloadsIn(lists), nodes) : [];
}

/**
 * Whether it is more than a node without any of the pods in question.
 * @param {import("./find.js").Fault} fault
 */
export const affectsWorkloads = ({ affected }) => !affected || affected.length > 0;
