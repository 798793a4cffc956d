// Summary of a pod.

import { usageCards } from "../../components/charts.js";
import { dataCard } from "../../components/data-card.js";
import { ago, badge, card, link, muted, stack, table } from "../../components/widgets.js";
import { h } from "../../lib/dom.js";
import { quantity } from "../../lib/format.js";
import { containerHealth } from "../../lib/health.js";
import { podStores } from "../../lib/storage.js";
import { podUsage } from "../../lib/usage.js";

/**
 * The containers' total requests or limits. One container without a limit leaves the pod without.
 * @param {any} spec
 * @param {"requests" | "limits"} field
 */
function total(spec, field) {
  /** @type {any[]} */
  const running = [...spec.containers, ...(spec.initContainers ?? []).filter((/** @type {any} */ one) => one.restartPolicy === "Always")];
  const sum = (/** @type {string} */ resource) => {
    const values = running.map((container) => quantity(container.resources?.[field]?.[resource]));
    const own = quantity(spec.resources?.[field]?.[resource]);
    return own || (field === "limits" && values.includes(0) ? 0 : values.reduce((a, b) => a + b, 0));
  };
  return { cpu: sum("cpu"), memory: sum("memory") };
}

/** @param {import("../../lib/kinds.js").KubeObject} pod */
function containersCard({ spec, status }) {
  const groups = [
    ["init", spec.initContainers, status?.initContainerStatuses],
    ["", spec.containers, status?.containerStatuses],
    ["ephemeral", spec.ephemeralContainers, status?.ephemeralContainerStatuses],
  ];
  const rows = groups.flatMap(([type, containers, statuses]) => (containers ?? []).map((/** @type {any} */ { name, image, ports }) => {
    const current = statuses?.find((/** @type {any} */ one) => one.name === name);
    const last = current?.state?.terminated ?? current?.lastState?.terminated;
    const cells = [
      [h("strong", {}, name), type && muted(` ${type}`)],
      badge(containerHealth(current)),
      h("code", { class: "prose" }, image),
      ports?.map((/** @type {any} */ port) => `${port.containerPort}/${port.protocol}`).join(", "),
      current?.restartCount ?? 0,
      last && [`${last.reason ?? "Exited"} (${last.exitCode}) `, muted(ago(last.finishedAt))],
    ];
    return { key: name, cells };
  }));
  return card("Containers", table(["Name", "State", "Image", "Ports", "Restarts", "Last exit"], rows));
}

/**
 * Links to the ConfigMaps and Secrets that the pod mounts.
 * @param {import("../../lib/kinds.js").KubeObject} pod
 */
function mounts({ spec, metadata: { namespace } }) {
  return stack((spec.volumes ?? []).flatMap((/** @type {any} */ { configMap, secret }) => {
    if (configMap) return link("configmaps", namespace, configMap.name, `ConfigMap/${configMap.name}`);
    return secret ? link("secrets", namespace, secret.secretName, `Secret/${secret.secretName}`) : [];
  }));
}

/** @type {import("./index.js").Summary} */
export function podSummary({ metadata }, signal) {
  const usage = podUsage(signal, metadata);
  const data = dataCard(signal, metadata.namespace);
  return (pod) => ({
    details: [
      ["Node", link("nodes", "", pod.spec.nodeName) ?? "Not scheduled"],
      ["IP", pod.status?.podIP],
      ["Service account", link("serviceaccounts", metadata.namespace, pod.spec.serviceAccountName)],
      ["QoS class", pod.status?.qosClass],
      ["Priority class", pod.spec.priorityClassName],
      ["Configuration", mounts(pod)],
    ],
    cards: [
      containersCard(pod),
      data((known) => podStores(pod, known, false)),
      pod.status?.phase === "Running" && usageCards(usage, { request: total(pod.spec, "requests"), limit: total(pod.spec, "limits") }),
    ],
  });
}
