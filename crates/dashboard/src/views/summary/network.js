// Summaries of Services and Ingresses.

import { podsCard } from "../../components/object-table.js";
import { card, chips, empty, link, muted, stack, table } from "../../components/widgets.js";
import { h } from "../../lib/dom.js";
import { pairs } from "../../lib/format.js";
import { collection } from "../../lib/kinds.js";

/** @typedef {import("./index.js").Summary} Summary */

/**
 * @param {any} status
 * @returns {string[]}
 */
const externalAddresses = (status) => (status?.loadBalancer?.ingress ?? []).map((/** @type {any} */ { ip, hostname }) => ip ?? hostname);

/** @type {Summary} */
export function serviceSummary({ metadata: { namespace } }, signal) {
  /** @type {{selector: string, stop: AbortController, card?: () => import("../../lib/dom.js").Child}} */
  let pods = { selector: "", stop: new AbortController() };
  return ({ spec, status }) => {
    const selector = pairs(spec.selector, ",");
    // Unlike a workload's, a Service's selector can change.
    if (selector !== pods.selector) {
      pods.stop.abort();
      pods = { selector, stop: new AbortController() };
      const until = AbortSignal.any([signal, pods.stop.signal]);
      if (selector) pods.card = podsCard(until, collection("api/v1", "pods", namespace), { labelSelector: selector });
    }
    const ports = (spec.ports ?? []).map((/** @type {any} */ { name, port, protocol, targetPort, nodePort }) =>
      [`${port}/${protocol} → ${targetPort}`, nodePort && `, node port ${nodePort}`, name && muted(` ${name}`)]);
    return {
      details: [
        ["Type", spec.type],
        ["ClusterIP", spec.clusterIP],
        ["External", [...externalAddresses(status), ...(spec.externalIPs ?? []), spec.externalName].filter(Boolean).join(", ")],
        ["Ports", stack(ports)],
        ["Selector", selector && chips([selector])],
      ],
      cards: pods.card?.(),
    };
  };
}

/**
 * @param {any} backend
 * @param {string | undefined} namespace
 */
function backendLink({ service, resource }, namespace) {
  if (!service) return `${resource?.kind}/${resource?.name}`;
  return link("services", namespace, service.name, `${service.name}:${service.port?.number ?? service.port?.name}`);
}

/** @type {Summary} */
export const ingressSummary = () => ({ metadata: { namespace }, spec = {}, status }) => {
  /** @type {{hosts?: string[], secretName?: string}[]} */
  const tls = spec.tls ?? [];
  const rows = (spec.rules ?? []).flatMap((/** @type {any} */ { host, http }) => (http?.paths ?? []).map((/** @type {any} */ { path, pathType, backend }) => {
    const scheme = tls.some(({ hosts }) => hosts?.some((name) => name === host || name === host?.replace(/^[^.]+/, "*"))) ? "https" : "http";
    const url = `${scheme}://${host}${path?.startsWith("/") ? path : "/"}`;
    const site = host && !host.includes("*") ? h("a", { href: url, target: "_blank", rel: "noreferrer" }, host) : (host ?? "*");
    return { cells: [site, h("code", {}, path ?? "/"), pathType, backendLink(backend, namespace)] };
  }));
  return {
    details: [
      ["Class", link("ingressclasses.networking.k8s.io", "", spec.ingressClassName)],
      ["Addresses", externalAddresses(status).join(", ") || "None assigned"],
      ["Default backend", spec.defaultBackend && backendLink(spec.defaultBackend, namespace)],
      ["TLS", stack(tls.map(({ hosts, secretName }) => [link("secrets", namespace, secretName), muted(` ${hosts?.join(", ") ?? ""}`)]))],
    ],
    cards: card("Rules", rows.length ? table(["Host", "Path", "Match", "Backend"], rows) : empty("No rules.")),
  };
};
