// Summaries of Services and Ingresses.

import { podsCard } from "../../components/object-table.js";
import { card, chips, empty, externalLink, link, muted, stack, table } from "../../components/widgets.js";
import { ingressUrl } from "../../compose/urls.js";
import { h } from "../../lib/dom.js";
import { pairs } from "../../lib/format.js";
import { collection } from "../../lib/kinds.js";
import { watchTable } from "../../lib/live.js";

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
      if (selector) pods.card = podsCard(watchTable(until, collection("api/v1", "pods", namespace), { labelSelector: selector }), false);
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
export const ingressSummary = () => (ingress) => {
  const { metadata: { namespace }, spec = {}, status } = ingress;
  /** @type {{hosts?: string[], secretName?: string}[]} */
  const tls = spec.tls ?? [];
  const rows = (spec.rules ?? []).flatMap((/** @type {any} */ { host, http }) => (http?.paths ?? []).map((/** @type {any} */ { path, pathType, backend }) => {
    const url = ingressUrl(ingress, host, path);
    const site = url ? externalLink(url, host) : (host ?? "*");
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
