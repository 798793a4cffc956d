// The kinds that the cluster serves, from API discovery, and the paths of their objects.

import { read } from "./http.js";
import { poll } from "./live.js";

/**
 * @typedef {object} Kind
 * @property {string} api Path of the group version: `api/v1`, `apis/apps/v1`.
 * @property {string} group
 * @property {string} plural
 * @property {string} kind
 * @property {string} id Plural and group, the same in every version: `pods`, `deployments.apps`.
 * @property {boolean} namespaced
 * @property {boolean} preferred Whether this is the group's best version that has the kind.
 */
/**
 * @typedef {object} Metadata
 * @property {string} name
 * @property {string} uid
 * @property {string} creationTimestamp
 * @property {string} [namespace]
 * @property {string} [resourceVersion]
 * @property {string} [deletionTimestamp]
 * @property {number} [generation]
 * @property {string[]} [finalizers]
 * @property {Record<string, string>} [labels]
 * @property {Record<string, string>} [annotations]
 * @property {{apiVersion: string, kind: string, name: string, uid: string, controller?: boolean}[]} [ownerReferences]
 */
/** @typedef {{metadata: Metadata, [field: string]: any}} KubeObject */

const DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/** The navigation's sections. Other kinds are listed by their API group. */
export const SECTIONS = {
  Workloads: ["pods", "deployments.apps", "statefulsets.apps", "daemonsets.apps", "jobs.batch", "cronjobs.batch"],
  Network: ["services", "ingresses.networking.k8s.io", "endpointslices.discovery.k8s.io", "networkpolicies.networking.k8s.io"],
  Configuration: ["configmaps", "secrets", "horizontalpodautoscalers.autoscaling", "poddisruptionbudgets.policy"],
  Storage: ["persistentvolumeclaims", "persistentvolumes"],
  Cluster: ["nodes", "namespaces", "events"],
};

/** Kubernetes' own groups end in `.k8s.io`, but so do some of CRDs, such as the Gateway API's. */
const BUILT_IN_GROUPS = new Set(
  ["admissionregistration", "apiextensions", "apiregistration", "authentication", "authorization", "certificates",
    "coordination", "discovery", "events", "flowcontrol.apiserver", "metrics", "networking", "node",
    "rbac.authorization", "resource", "scheduling", "storage"].map((name) => `${name}.k8s.io`),
);

/** @param {Kind} kind */
export const isCustom = ({ group }) => group.includes(".") && !BUILT_IN_GROUPS.has(group);

/** @param {string} apiVersion */
const apiPath = (apiVersion) => `${apiVersion.includes("/") ? "apis" : "api"}/${apiVersion}`;

/** @returns {Promise<Kind[]>} */
async function discover() {
  const lists = await Promise.all(["api", "apis"].map((path) => read(path, { accept: DISCOVERY })));
  /** @type {Kind[]} */
  const kinds = [];
  for (const { metadata, versions } of lists.flatMap((list) => list.items)) {
    const group = metadata?.name ?? "";
    for (const { version, resources } of versions) {
      const api = apiPath(group ? `${group}/${version}` : version);
      for (const { resource: plural, responseKind, scope, verbs } of resources ?? []) {
        if (!verbs?.includes("list") || group === "metrics.k8s.io") continue;
        const id = group ? `${plural}.${group}` : plural;
        const preferred = !kinds.some((other) => other.id === id);
        kinds.push({ api, group, plural, id, kind: responseKind.kind, namespaced: scope === "Namespaced", preferred });
      }
    }
  }
  return kinds;
}

/** Every kind that can be listed. Any authenticated viewer may read it. */
export const catalog = poll(new AbortController().signal, 15_000, discover);

/** @param {string} id */
export const kindById = (id) => catalog.value?.find((kind) => kind.id === id);

/**
 * @param {string} apiVersion
 * @param {string} name
 */
export const kindOf = (apiVersion, name) =>
  catalog.value?.find(({ api, kind }) => api === apiPath(apiVersion) && kind === name);

/**
 * The plural in the kind's capitalisation: `NetworkPolicies`.
 * @param {Kind} kind
 */
export const title = ({ kind, plural }) =>
  [...plural].map((letter, at) => (kind[at]?.toLowerCase() === letter ? kind[at] : letter)).join("");

/**
 * Path of a collection, or of one of its objects.
 * @param {Pick<Kind, "api" | "plural" | "namespaced">} kind
 * @param {string} [namespace] Empty for all namespaces.
 * @param {string} [name]
 */
export function pathOf({ api, plural, namespaced }, namespace, name) {
  const scope = namespaced && namespace ? `/namespaces/${encodeURIComponent(namespace)}` : "";
  return `${api}${scope}/${plural}${name ? `/${encodeURIComponent(name)}` : ""}`;
}

/**
 * Path of a built-in namespaced collection.
 * @param {string} api
 * @param {string} plural
 * @param {string} [namespace]
 */
export const collection = (api, plural, namespace) => pathOf({ api, plural, namespaced: true }, namespace);
