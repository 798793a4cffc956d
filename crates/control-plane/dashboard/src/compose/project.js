// The page of one Compose project: its faults, services, data, releases and logs.

import { dataCard } from "../components/data-card.js";
import { badge, card, empty, externalLink, link, loaded, muted, pageHeading, separated, stack, table, tabBar } from "../components/widgets.js";
import { showWorkloadLogs } from "../console/workload_logs.js";
import { faultsCard } from "../faults/card.js";
import { podRows } from "../faults/pods.js";
import { faultsOf, findingsAbout, workloadLists, workloadsIn } from "../faults/sources.js";
import { h } from "../lib/dom.js";
import { condition, health, replicas } from "../lib/health.js";
import { withQuery } from "../lib/http.js";
import { collection, kindById } from "../lib/kinds.js";
import { draw, pollList, watchTable } from "../lib/live.js";
import { href, pageHref, projectHref } from "../lib/route.js";
import { claimStore, podStores } from "../lib/storage.js";
import { PROJECT_LABEL, SERVICE_LABEL, imageName, serviceName } from "./labels.js";
import { projectHealth } from "./projects.js";
import { showReleases } from "./releases.js";
import { unservedAddresses, urlsOf } from "./urls.js";

/** @typedef {import("../lib/kinds.js").KubeObject} KubeObject */
/** @typedef {import("../faults/group.js").Workload} Workload */
/**
 * @typedef {object} Objects
 * @property {KubeObject[]} pods
 * @property {import("../faults/pods.js").PodRow[]} rows The same pods.
 * @property {KubeObject[]} services
 * @property {KubeObject[]} ingresses
 * @property {Set<string>} unserved
 */

const POLL_MS = 5000;
const NODES_POLL_MS = 10_000;
const MAX_ITEMS = 4;

/**
 * @param {import("../lib/dom.js").Child[]} items
 * @returns {import("../lib/dom.js").Child[]}
 */
const abridged = (items) => (items.length > MAX_ITEMS ? [...items.slice(0, MAX_ITEMS), muted(`${items.length - MAX_ITEMS} more`)] : items);

/**
 * @param {Workload} workload
 * @param {Objects} objects
 */
function serviceRow({ id, kind, object }, { pods, rows, services, ingresses, unserved }) {
  const { namespace, name, uid, labels } = object.metadata;
  const isOwn = (/** @type {Pick<KubeObject, "metadata">} */ { metadata }) => metadata.labels?.[SERVICE_LABEL] === labels?.[SERVICE_LABEL];
  const own = { pods: pods.filter(isOwn), services: services.filter(isOwn) };
  const urls = urlsOf(own, ingresses, unserved).map((url) => (url.startsWith("http") ? externalLink(url) : url));
  const refusals = own.services.flatMap((service) => condition(service, "quorate.dev/LoadBalancerReady", "False")?.message ?? []);
  const addresses = [...abridged(urls), ...refusals.map((message) => h("span", { class: "warn toned" }, message))];
  const nodes = [...new Set(rows.filter(isOwn).map(({ node }) => node).filter(Boolean))].sort();
  const { desired, ready } = replicas(object);
  const known = kindById(id);
  const state = health(id, object);
  const cells = [
    link(id, namespace, name, serviceName(object)),
    badge(state?.text === "No replicas" ? { ...state, text: "Stopped" } : state),
    kind !== "Job" && `${ready}/${desired}`,
    rows.filter(isOwn).reduce((sum, { restarts }) => sum + restarts, 0),
    separated(abridged(nodes.map((node) => link("nodes", "", node))), ", "),
    h("code", { class: "prose", title: object.spec.template.spec.containers[0].image }, imageName(object)),
    addresses.length > 0 && h("div", { class: "prose" }, stack(addresses)),
    known && h("a", { href: href(known, namespace, name, "logs"), "aria-label": `Logs of ${serviceName(object)}` }, "Logs"),
  ];
  return { key: uid, cells };
}

/**
 * @param {Workload[]} workloads
 * @param {Objects} objects
 */
function serviceTable(workloads, objects) {
  if (!workloads.length) return empty("The project has no services in this namespace.");
  const sorted = [...workloads].sort((a, b) => (serviceName(a.object) < serviceName(b.object) ? -1 : 1));
  return table(["Service", "State", "Ready", "Restarts", "Nodes", "Image", "URLs", ""], sorted.map((one) => serviceRow(one, objects)));
}

/**
 * @param {HTMLElement} body
 * @param {{namespace: string, name: string}} project
 * @param {import("../faults/sources.js").WorkloadLists} lists
 * @param {AbortSignal} signal
 */
function summary(body, { namespace, name }, lists, signal) {
  const labelSelector = `${PROJECT_LABEL}=${name}`;
  const podTable = watchTable(signal, collection("api/v1", "pods", namespace), { labelSelector, includeObject: "Object" });
  const services = pollList(signal, POLL_MS, withQuery(collection("api/v1", "services", namespace), { labelSelector }));
  const ingresses = pollList(signal, POLL_MS, collection("apis/networking.k8s.io/v1", "ingresses", namespace));
  const claims = pollList(signal, POLL_MS, withQuery(collection("api/v1", "persistentvolumeclaims", namespace), { labelSelector }));
  const nodes = pollList(signal, NODES_POLL_MS, "api/v1/nodes");
  const [problems, data] = [faultsCard(signal), dataCard(signal, namespace)];
  draw(signal, body, () => {
    const workloads = workloadsIn(lists);
    const pods = [...(podTable.value?.rows.values() ?? [])].map(({ object }) => object);
    const objects = {
      pods,
      rows: podTable.value ? podRows(podTable.value) : [],
      services: services.value ?? [],
      ingresses: ingresses.value ?? [],
      unserved: unservedAddresses(nodes.value ?? []),
    };
    const ownIngresses = objects.ingresses.filter(({ metadata }) => metadata.labels?.[PROJECT_LABEL] === name);
    const parts = [
      ...workloads,
      ...ownIngresses.map((object) => ({ kind: "Ingress", object })),
      ...(claims.value ?? []).map((object) => ({ kind: "PersistentVolumeClaim", object })),
    ];
    return [
      problems(faultsOf(findingsAbout(parts), podTable, workloads)),
      card("Services", loaded(lists[0].source, () => serviceTable(workloads, objects))),
      data((known) => [...(claims.value ?? []).map(({ metadata }) => claimStore(metadata.name, known)), ...pods.flatMap((pod) => podStores(pod, known, true))]),
    ];
  });
}

/** @type {import("../router.js").View} */
export function projectView(root, { namespace, name, query }, signal) {
  const labelSelector = `${PROJECT_LABEL}=${name}`;
  const lists = workloadLists(signal, namespace, labelSelector);
  const current = ["releases", "logs"].find((tab) => tab === query.get("tab")) ?? "";
  const [head, body] = [h("div", { class: "view" }), h("div", { class: "view" })];
  root.append(head, body);
  draw(signal, head, () => [
    pageHeading([h("a", { href: pageHref("projects", namespace) }, "Compose projects"), muted(` in ${namespace}`)],
      name, lists.every(({ source }) => source.value) ? projectHealth(workloadsIn(lists)) : undefined),
    tabBar([["", "Summary"], ["releases", "Releases"], ["logs", "Logs"]], current, (tab) => projectHref(namespace, name, tab)),
  ]);
  if (current === "releases") showReleases(body, { namespace, name }, signal);
  else if (current) showWorkloadLogs(body, namespace, labelSelector, signal);
  else summary(body, { namespace, name }, lists, signal);
}
