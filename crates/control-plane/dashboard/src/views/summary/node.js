// Summary of a node.

import { usageCards } from "../../components/charts.js";
import { podsCard } from "../../components/object-table.js";
import { chips, stack } from "../../components/widgets.js";
import { quantity } from "../../lib/format.js";
import { watchTable } from "../../lib/live.js";
import { nodeUsage } from "../../lib/usage.js";

/** @type {import("./index.js").Summary} */
export function nodeSummary({ metadata: { name } }, signal) {
  const usage = nodeUsage(signal, name);
  const pods = podsCard(watchTable(signal, "api/v1/pods", { fieldSelector: `spec.nodeName=${name}` }), true);
  return ({ spec = {}, status = {} }) => {
    const { addresses = [], allocatable = {}, nodeInfo: info = {} } = status;
    return {
      details: [
        ["Addresses", stack(addresses.map((/** @type {any} */ { type, address }) => `${address} (${type})`))],
        ["Pod CIDR", spec.podCIDR],
        ["Pod capacity", allocatable.pods],
        ["System", [info.osImage, info.kernelVersion, info.architecture].filter(Boolean).join(", ")],
        ["Runtime", info.containerRuntimeVersion],
        ["Agent", info.kubeletVersion],
        ["Taints", chips((spec.taints ?? []).map((/** @type {any} */ { key, value, effect }) => `${key}${value ? `=${value}` : ""}:${effect}`))],
      ],
      cards: [usageCards(usage, { allocatable: { cpu: quantity(allocatable.cpu), memory: quantity(allocatable.memory) } }), pods()],
    };
  };
}
