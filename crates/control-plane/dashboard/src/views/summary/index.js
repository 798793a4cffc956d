// The Summary tab: the cards that all objects have, around those of the object's kind.

import { eventTable, eventsOf } from "../../components/events.js";
import { ago, card, chips, facts, loaded, muted, referenceLink, stack, table } from "../../components/widgets.js";
import { faultsCard } from "../../faults/card.js";
import { groupFindings } from "../../faults/group.js";
import { findingsAbout } from "../../faults/sources.js";
import { h } from "../../lib/dom.js";
import { cached, read } from "../../lib/http.js";
import { kindOf, pathOf } from "../../lib/kinds.js";
import { draw, poll } from "../../lib/live.js";
import { claimSummary, dataSummary, genericSummary } from "./data.js";
import { ingressSummary, serviceSummary } from "./network.js";
import { nodeSummary } from "./node.js";
import { podSummary } from "./pod.js";
import { cronJobSummary, jobSummary, workloadSummary } from "./workload.js";

/** @typedef {import("../../lib/dom.js").Child} Child */
/** @typedef {import("../../lib/kinds.js").KubeObject} KubeObject */
/** @typedef {import("../../lib/kinds.js").Metadata} Metadata */
/** @typedef {{faults?: import("../../faults/group.js").Fault[], details: [string, Child][], cards?: Child}} Content */
/**
 * Starts what it needs for one object, and returns the function that describes its current state.
 * @typedef {(initial: KubeObject, signal: AbortSignal) => (object: KubeObject) => Content} Summary
 */

const RECENT_EVENTS = 5;
/** It repeats the whole object, including a Secret's data. */
const LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration";

/** @type {Record<string, Summary | undefined>} */
const SUMMARIES = {
  pods: podSummary,
  nodes: nodeSummary,
  services: serviceSummary,
  configmaps: dataSummary,
  secrets: dataSummary,
  persistentvolumeclaims: claimSummary,
  "deployments.apps": workloadSummary,
  "statefulsets.apps": workloadSummary,
  "daemonsets.apps": workloadSummary,
  "replicasets.apps": workloadSummary,
  "jobs.batch": jobSummary,
  "cronjobs.batch": cronJobSummary,
  "ingresses.networking.k8s.io": ingressSummary,
};

/**
 * The owners of the object's controller, such as the Deployment of a pod's ReplicaSet.
 * @param {Metadata} metadata
 * @param {AbortSignal} signal
 * @returns {Promise<Metadata["ownerReferences"]>}
 */
async function indirectOwners({ ownerReferences, namespace }, signal) {
  const owner = ownerReferences?.find(({ controller }) => controller);
  const kind = owner && kindOf(owner.apiVersion, owner.kind);
  return kind && (await read(cached(pathOf(kind, namespace, owner.name)), { signal })).metadata.ownerReferences;
}

/**
 * @param {Metadata} metadata
 * @param {Metadata["ownerReferences"]} indirect
 */
function metadataCard({ namespace, creationTimestamp, labels, annotations, ownerReferences, uid }, indirect) {
  const owners = [...(indirect ?? []), ...(ownerReferences ?? [])];
  const notes = Object.entries(annotations ?? {}).filter(([key]) => key !== LAST_APPLIED);
  const noteList = notes.map(([key, value]) => h("code", {}, muted(`${key}: `), value));
  return card("Metadata", facts([
    ["Created", ago(creationTimestamp)],
    ["Owned by", stack(owners.map((owner) => referenceLink(owner, namespace)))],
    ["Labels", chips(Object.entries(labels ?? {}).map(([key, value]) => `${key}=${value}`))],
    ["Annotations", notes.length > 0 && h("details", {}, h("summary", {}, `Show ${notes.length}`), stack(noteList))],
    ["UID", h("code", {}, uid)],
  ]), { half: true });
}

/** @param {unknown} conditions A custom resource may have anything here. */
function conditionsCard(conditions) {
  if (!Array.isArray(conditions) || !conditions.length) return null;
  const rows = conditions.filter(Boolean).map(({ type, status, reason, message, lastTransitionTime }) => ({
    cells: [type, String(status), reason, message && h("span", { class: "prose" }, message), ago(lastTransitionTime)],
  }));
  return card("Conditions", table(["Type", "Status", "Reason", "Message", "Since"], rows));
}

/** @type {import("../object.js").Tab} */
export function summaryTab(body, { kind, object }, signal) {
  const describe = (SUMMARIES[kind.id] ?? genericSummary)(object(), signal);
  const problems = faultsCard(signal);
  const owners = poll(signal, 60_000, () => indirectOwners(object().metadata, signal));
  const events = eventsOf(signal, kind.kind, object().metadata);
  draw(signal, body, () => {
    const { faults, details, cards } = describe(object());
    return h("div", { class: "grid" },
      problems(faults ?? groupFindings(findingsAbout([{ kind: kind.kind, object: object() }]))),
      card("Details", facts([["Kind", `${kind.kind} (${object().apiVersion})`], ...details]), { half: true }),
      metadataCard(object().metadata, owners.value),
      cards,
      conditionsCard(object().status?.conditions),
      Boolean(events.value?.length) && card("Recent events", loaded(events, (items) => eventTable(items, { limit: RECENT_EVENTS }))));
  });
}
