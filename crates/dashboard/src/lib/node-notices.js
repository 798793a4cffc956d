// Problems and warnings from the conditions of Ready nodes.
// `quorate status` applies the same rules in cli/src/commands/cluster/network/diagnosis.rs.

/** @typedef {import("./kinds.js").KubeObject} KubeObject */
/** @typedef {{type: string, status: string, reason?: string, message?: string}} Condition */
/** @typedef {{tone: "bad" | "warn", text: string}} Notice */

const MAX_LINES = 10;
const MAX_NAMES = 5;
const UNFINISHED = "a change of traffic encryption is unfinished, and pod traffic is not encrypted: "
  + "run `quorate network encrypt` or `quorate network decrypt`";

/**
 * @param {KubeObject} node
 * @returns {Condition[]} None unless it is Ready: they would be outdated.
 */
function conditions(node) {
  /** @type {Condition[]} */
  const all = node.status?.conditions ?? [];
  return all.some(({ type, status }) => type === "Ready" && status === "True") ? all : [];
}

/** @param {KubeObject} node */
const checkReason = (node) => conditions(node).find(({ type }) => type === "PodNetworkHealthy")?.reason;

/** @param {KubeObject} node */
const isAvoided = (node) => checkReason(node) === "Isolated"
  && node.spec?.taints?.some((/** @type {any} */ { key }) => key === "node.kubernetes.io/network-unavailable");

/**
 * Whether the agent runs on loopback or cannot run the check, which usually means that it lacks root.
 * @param {KubeObject} node
 */
const isLimited = (node) => checkReason(node) === "NotChecked"
  || node.status?.addresses?.some((/** @type {any} */ { type, address }) => type === "InternalIP" && /^(127\.|::1$)/.test(address));

/**
 * Whether a `ServicesServed` message has a failure of the node itself, not only of single Services.
 * @param {string} message
 */
const affectsNode = (message) => message.split("; ").some((part) => part.startsWith("failed to "));

/**
 * @param {KubeObject} node
 * @param {Condition} condition
 * @param {boolean} anyIsolated
 * @returns {Notice | undefined}
 */
function judge(node, { type, status, reason, message = "" }, anyIsolated) {
  /** @type {(tone: Notice["tone"], summary: string) => Notice} */
  const notice = (tone, summary) => ({ tone, text: `${summary}: ${message}` });
  switch (`${type}=${status}`) {
    case "PodNetworkHealthy=False":
      // The isolated node's own notice names the cause.
      if (anyIsolated && reason === "NodesUnreachable") return undefined;
      return notice("bad", `the network check failed (${reason})${isAvoided(node) ? ", so new pods and Service traffic avoid it" : ""}`);
    case "PodNetworkHealthy=Unknown":
      return reason === "NotChecked" ? notice("warn", "the pod network is not checked") : undefined;
    case "TunnelEncrypted=False":
      if (reason === "WireGuardFailed") return notice("bad", "WireGuard failed");
      return reason === "Preparing" || reason === "Prepared" ? { tone: "warn", text: UNFINISHED } : undefined;
    case "NetworkUnavailable=True":
      return notice("bad", "the pod network is unavailable");
    case "ServicesServed=False":
      return notice(!isLimited(node) && affectsNode(message) ? "bad" : "warn", "not all Services are served");
    case "ResourceLimitsEnforced=False":
      return notice("warn", "resource limits are not enforced");
    default:
      return undefined;
  }
}

/**
 * @param {KubeObject[]} nodes
 * @returns {(Notice & {node: string})[]}
 */
export function nodeNotices(nodes) {
  const anyIsolated = nodes.some((node) => checkReason(node) === "Isolated");
  return nodes.flatMap((node) => conditions(node).flatMap((condition) => {
    const found = judge(node, condition, anyIsolated);
    return found ? [{ ...found, node: node.metadata.name }] : [];
  }));
}

/**
 * The notices of one tone as a bounded number of lines, one for each distinct text.
 * @param {ReturnType<typeof nodeNotices>} notices
 * @param {Notice["tone"]} tone
 */
export function noticeLines(notices, tone) {
  /** @type {Map<string, string[]>} */
  const groups = new Map();
  for (const { text, node } of notices.filter((one) => one.tone === tone)) {
    if (!groups.has(text)) groups.set(text, []);
    groups.get(text)?.push(node);
  }
  const lines = [...groups].slice(0, MAX_LINES).map(([text, names]) => {
    const more = names.length > MAX_NAMES ? ` and ${names.length - MAX_NAMES} more` : "";
    return `${names.length > 1 ? "Nodes" : "Node"} ${names.slice(0, MAX_NAMES).join(", ")}${more}: ${text}`;
  });
  return groups.size > MAX_LINES ? [...lines, `And ${groups.size - MAX_LINES} more about nodes.`] : lines;
}
