// What a row of the server's pod table says about a pod. A row is much smaller than the pod, so the
// overview can watch all of them.

import { elapsed } from "../lib/format.js";
import { toneOf } from "../lib/health.js";

/**
 * @typedef {object} PodRow
 * @property {import("../lib/kinds.js").Metadata} metadata
 * @property {string} status As in `kubectl get pods`.
 * @property {boolean} ready
 * @property {number} restarts
 * @property {number} restartedAt Milliseconds since 1970; 0 if unknown.
 * @property {string} node Empty until it is scheduled.
 */

/** A younger pod that is merely starting is no fault. */
export const STARTUP_MS = 30_000;
/** The scheduler binds a pod much sooner if a node fits. */
const SCHEDULING_MS = 5000;
/** How long an exit explains the state of a container that runs again. */
export const RECENT_EXIT_MS = 120_000;
/** Restarts that are further apart on average, as those of reboots are, make no crash loop. */
const CRASH_INTERVAL_MS = 600_000;
const ENDED = /^(Init:)?(Error|OOMKilled|Evicted|ContainerStatusUnknown|Terminated|NodePorts|OutOf|ExitCode|Signal)/;
/** @type {Record<string, number>} */
const UNIT_MS = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000, y: 365 * 86_400_000 };

/** A row gives an age, so it is parsed once, when it is new. @type {WeakMap<object, PodRow>} */
const parsed = new WeakMap();

/** @param {string} restarts Such as `3 (2m10s ago)`. */
function restartTime(restarts) {
  const parts = [...restarts.matchAll(/(\d+)([smhdy])/g)];
  return parts.length ? parts.reduce((time, [, count, unit]) => time - Number(count) * UNIT_MS[unit], Date.now()) : 0;
}

/**
 * @param {import("../lib/live.js").Table} table
 * @returns {PodRow[]}
 */
export function podRows({ columns, rows }) {
  const positions = ["Status", "Ready", "Restarts", "Node"].map((wanted) => columns.findIndex(({ name }) => name === wanted));
  return [...rows.values()].map((row) => {
    const known = parsed.get(row);
    if (known) return known;
    const [status, readiness, restarts, node] = positions.map((at) => String(row.cells[at] ?? ""));
    const [ready, containers] = readiness.split("/");
    const pod = {
      metadata: row.object.metadata,
      status,
      ready: status === "Running" && ready === containers,
      restarts: parseInt(restarts, 10) || 0,
      restartedAt: restartTime(restarts),
      node: node === "<none>" ? "" : node,
    };
    parsed.set(row, pod);
    return pod;
  });
}

/**
 * Whether it keeps restarting. Between two crashes its status is that of a healthy pod.
 * @param {PodRow} pod
 */
export const isCrashLooping = ({ metadata, restarts, restartedAt }) =>
  restarts > 1 && elapsed(restartedAt) < RECENT_EXIT_MS && elapsed(metadata.creationTimestamp) < restarts * CRASH_INTERVAL_MS;

/**
 * Whether it has failed and is not being restarted.
 * @param {PodRow} pod
 */
export const hasEnded = (pod) => ENDED.test(pod.status) && elapsed(pod.restartedAt) >= RECENT_EXIT_MS;

/** @param {PodRow} pod */
export function isFailing(pod) {
  const { creationTimestamp, deletionTimestamp, ownerReferences } = pod.metadata;
  if (deletionTimestamp) return elapsed(deletionTimestamp) >= STARTUP_MS;
  if (pod.status === "Completed") {
    // A server that exits with code 0 is restarted too.
    return isCrashLooping(pod) && Boolean(ownerReferences?.some(({ kind }) => kind !== "Job"));
  }
  if (toneOf(pod.status) === "bad" || isCrashLooping(pod)) return true;
  const grace = pod.status === "Pending" && !pod.node ? SCHEDULING_MS : STARTUP_MS;
  return !pod.ready && (pod.restarts > 0 || elapsed(creationTimestamp) >= grace);
}
