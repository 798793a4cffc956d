// The pods and workloads that faults refer to.

import { withQuery } from "../lib/http.js";
import { collection } from "../lib/kinds.js";
import { pollList } from "../lib/live.js";
import { findings, isProblem } from "../lib/verdict.js";
import { groupFindings, keyOf, lineage } from "./group.js";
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
 * @returns {import("./group.js").Workload[]}
 */
export const workloadsIn = (lists) => lists.flatMap(({ source, ...kind }) => (source.value ?? []).map((object) => ({ ...kind, object })));

/**
 * The findings about these objects or their controllers.
 * @param {{kind: string, object: KubeObject}[]} objects
 */
export function findingsAbout(objects) {
  const keys = new Set(objects.flatMap(({ kind, object }) => lineage(kind, object.metadata)));
  return findings().filter((finding) => isProblem(finding) && keys.has(keyOf(finding.subject)));
}

/**
 * @param {import("../lib/verdict.js").Finding[]} some
 * @param {import("../lib/live.js").Source<import("../lib/live.js").Table>} pods
 * @param {import("./group.js").Workload[]} workloads
 */
export const faultsOf = (some, pods, workloads) => groupFindings(some, some.length && pods.value ? podRows(pods.value) : [], workloads);
