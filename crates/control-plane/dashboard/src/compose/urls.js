// The URLs of a Compose service. `quorate compose ps` applies the same rules to published ports in
// compose-engine/src/ports.rs.

import { condition } from "../lib/health.js";

/** @typedef {import("../lib/kinds.js").KubeObject} KubeObject */
/** @typedef {{hosts: string[], port: number, target: number, protocol?: string}} Published */

/** Container ports of common servers that do not speak HTTP. */
const NOT_HTTP = [21, 22, 25, 53, 389, 1433, 1521, 1883, 2181, 3306, 4222, 5432, 5672, 6379, 9042, 9092, 11211, 27017];
const HTTPS = [443, 8443, 9443];

/**
 * The URL of an Ingress rule's path; nothing for a wildcard or a missing host.
 * @param {KubeObject} ingress
 * @param {string | undefined} host
 * @param {string | undefined} path
 */
export function ingressUrl({ spec }, host, path) {
  if (!host || host.includes("*")) return undefined;
  const names = [host, host.replace(/^[^.]+/, "*")];
  const secure = spec.tls?.some((/** @type {any} */ { hosts }) => names.some((name) => hosts?.includes(name)));
  return `${secure ? "https" : "http"}://${host}${path?.startsWith("/") && path !== "/" ? path : ""}`;
}

/**
 * @param {KubeObject} service
 * @param {string[]} podHosts
 * @returns {Published[]}
 */
function servicePorts({ spec, status }, podHosts) {
  if (spec.type !== "LoadBalancer" && spec.type !== "NodePort") return [];
  /** @type {string[]} */
  const balanced = (status?.loadBalancer?.ingress ?? []).map((/** @type {any} */ { ip, hostname }) => ip ?? hostname);
  balanced.sort((a, b) => Number(podHosts.includes(b)) - Number(podHosts.includes(a)));
  return spec.ports.map((/** @type {any} */ { port, nodePort, targetPort: target, protocol }) =>
    (spec.type === "NodePort" ? { hosts: podHosts, port: nodePort, target, protocol } : { hosts: balanced, port, target, protocol }));
}

/**
 * @param {KubeObject} pod
 * @returns {Published[]}
 */
const hostPorts = ({ spec, status }) => (spec.containers[0].ports ?? []).flatMap((/** @type {any} */ { hostIP, hostPort, containerPort, protocol }) =>
  (hostPort ? { hosts: [hostIP && hostIP !== "0.0.0.0" ? hostIP : status.hostIP], port: hostPort, target: containerPort, protocol } : []));

/**
 * The words of the nodes' reports about Services that they do not serve, among them the addresses.
 * @param {KubeObject[]} nodes
 */
export const unservedAddresses = (nodes) =>
  new Set(nodes.flatMap((node) => condition(node, "ServicesServed", "False")?.message?.split(/;? /) ?? []));

/**
 * The service's Ingress URLs, and one URL for each published port. Its scheme is a guess from the
 * container's port.
 * @param {{services: KubeObject[], pods: KubeObject[]}} own The service's objects.
 * @param {KubeObject[]} ingresses The namespace's.
 * @param {Set<string>} unserved
 * @returns {string[]}
 */
export function urlsOf({ services, pods }, ingresses, unserved) {
  const names = services.map(({ metadata }) => metadata.name);
  const routed = ingresses.flatMap((ingress) => (ingress.spec.rules ?? []).flatMap((/** @type {any} */ { host, http }) =>
    (http?.paths ?? []).flatMap((/** @type {any} */ { path, backend }) => (names.includes(backend.service?.name) && ingressUrl(ingress, host, path)) || [])));
  const running = pods.filter(({ metadata, status }) => status?.phase === "Running" && !metadata.deletionTimestamp);
  const podHosts = running.map(({ status }) => status.hostIP);
  const published = [...services.flatMap((service) => servicePorts(service, podHosts)), ...running.flatMap(hostPorts)];
  const direct = published.flatMap(({ hosts, port, target, protocol = "TCP" }) => {
    const transport = protocol.toLowerCase();
    const isServed = (/** @type {string} */ one) => !unserved.has(`${one}/${transport}`) && !(transport === "tcp" && unserved.has(one));
    const address = hosts.filter(Boolean).map((host) => `${host.includes(":") ? `[${host}]` : host}:${port}`).find(isServed);
    const web = HTTPS.includes(target) ? "https" : "http";
    return address ? `${transport !== "tcp" || NOT_HTTP.includes(target) ? transport : web}://${address}` : [];
  });
  return [...new Set([...routed, ...direct])];
}
