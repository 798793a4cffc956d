// CPU and memory usage from `metrics.k8s.io`. That API has only the latest measurement, so the page
// keeps the history that it has seen.

import { quantity } from "./format.js";
import { cached, hasCode, read, withQuery } from "./http.js";
import { collection } from "./kinds.js";
import { poll } from "./live.js";

/** @typedef {{time: number, cpu: number, memory: number}} Sample */
/** @typedef {import("./kinds.js").KubeObject} KubeObject */

const API = "apis/metrics.k8s.io/v1beta1";
const POLL_MS = 5000;
const HISTORY_MS = 30 * 60_000;
const MAX_SERIES = 500;

/** Least recently updated first. @type {Map<string, Sample[]>} */
const histories = new Map();

/**
 * Appends the sum of NodeMetrics or PodMetrics to a series, and returns the series.
 * @param {string} key
 * @param {KubeObject[]} items
 */
function record(key, items) {
  const usages = items.flatMap((item) => item.containers ?? [item]).map((part) => part.usage);
  const sum = (/** @type {string} */ resource) => usages.reduce((total, usage) => total + quantity(usage[resource]), 0);
  const time = Date.now();
  const series = (histories.get(key) ?? []).filter((sample) => sample.time > time - HISTORY_MS);
  if (usages.length) series.push({ time, cpu: sum("cpu"), memory: sum("memory") });
  histories.delete(key);
  histories.set(key, series);
  if (histories.size > MAX_SERIES) histories.delete(histories.keys().next().value ?? "");
  return series;
}

/**
 * @param {AbortSignal} signal
 * @param {string} path Of one object's metrics, or of a list whose items are summed.
 */
function pollSeries(signal, path) {
  return poll(signal, POLL_MS, async () => {
    try {
      const response = await read(cached(path), { signal });
      return record(path, response.items ?? [response]);
    } catch (error) {
      if (hasCode(error, 404)) return record(path, []);
      throw error;
    }
  });
}

/** @param {string} name */
const nodePath = (name) => `${API}/nodes/${encodeURIComponent(name)}`;

/**
 * @param {AbortSignal} signal
 * @param {string} name
 */
export const nodeUsage = (signal, name) => pollSeries(signal, nodePath(name));

/**
 * @param {AbortSignal} signal
 * @param {import("./kinds.js").Metadata} pod
 */
export const podUsage = (signal, { namespace, name }) =>
  pollSeries(signal, `${collection(API, "pods", namespace)}/${encodeURIComponent(name)}`);

/**
 * The total of the pods that a selector matches.
 * @param {AbortSignal} signal
 * @param {string | undefined} namespace
 * @param {string} labelSelector
 */
export const selectedUsage = (signal, namespace, labelSelector) =>
  pollSeries(signal, withQuery(collection(API, "pods", namespace), { labelSelector }));

/**
 * The latest sample of each node, by name.
 * @param {AbortSignal} signal
 */
export const allNodesUsage = (signal) =>
  poll(signal, POLL_MS, async () => {
    /** @type {KubeObject[]} */
    const items = (await read(`${API}/nodes`, { signal })).items;
    return new Map(items.map((item) => [item.metadata.name, record(nodePath(item.metadata.name), [item]).at(-1)]));
  });
