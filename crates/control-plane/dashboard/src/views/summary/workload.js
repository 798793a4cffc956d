// Summaries of the kinds that run pods.

import { usageCards } from "../../components/charts.js";
import { podsCard } from "../../components/object-table.js";
import { ago, badge, card, chips, empty, link, loaded, table } from "../../components/widgets.js";
import { faultsOf, findingsAbout } from "../../faults/sources.js";
import { selectorText } from "../../lib/format.js";
import { health, replicas } from "../../lib/health.js";
import { collection, kindOf } from "../../lib/kinds.js";
import { pollList, watchTable } from "../../lib/live.js";
import { selectedUsage } from "../../lib/usage.js";

/** @typedef {import("./index.js").Summary} Summary */
/** @typedef {import("../../lib/kinds.js").KubeObject} KubeObject */

/** @param {any} template */
const images = (template) => chips((template?.spec?.containers ?? []).map((/** @type {any} */ { image }) => image));

/**
 * A workload's faults, and the cards of its pods and their total usage.
 * @param {KubeObject} workload Its selector cannot change.
 * @param {AbortSignal} signal
 */
function podCards({ metadata: { namespace }, spec }, signal) {
  const labelSelector = selectorText(spec.selector);
  const source = watchTable(signal, collection("api/v1", "pods", namespace), { labelSelector });
  const pods = podsCard(source, false);
  const usage = selectedUsage(signal, namespace, labelSelector);
  return (/** @type {KubeObject} */ object) => {
    const { apiVersion, kind } = object;
    const own = [{ id: kindOf(apiVersion, kind)?.id ?? "", apiVersion, kind, object }];
    const faults = faultsOf(findingsAbout(own), source, own);
    return { faults, cards: [pods(), usageCards(usage)] };
  };
}

/** @type {Summary} */
export function workloadSummary(initial, signal) {
  const cards = podCards(initial, signal);
  return (workload) => {
    const { spec } = workload;
    const { desired, ready, updated } = replicas(workload);
    const strategy = (spec.strategy ?? spec.updateStrategy)?.type;
    return {
      details: [
        ["Replicas", `${ready} of ${desired} ready${strategy ? `, ${updated} up to date` : ""}`],
        ["Images", images(spec.template)],
        ["Strategy", strategy],
        ["Selector", chips([selectorText(spec.selector)])],
        ["Service", link("services", workload.metadata.namespace, spec.serviceName)],
      ],
      ...cards(workload),
    };
  };
}

/** @type {Summary} */
export function jobSummary(initial, signal) {
  const cards = podCards(initial, signal);
  return (job) => {
    const { spec, status = {} } = job;
    return {
      details: [
        ["Pods", `${status.active ?? 0} active, ${status.succeeded ?? 0} succeeded, ${status.failed ?? 0} failed`],
        ["Completions", spec.completions],
        ["Images", images(spec.template)],
        ["Started", ago(status.startTime)],
        ["Completed", ago(status.completionTime)],
      ],
      ...cards(job),
    };
  };
}

/** @type {Summary} */
export function cronJobSummary({ metadata: { namespace, uid } }, signal) {
  const jobs = pollList(signal, 3000, collection("apis/batch/v1", "jobs", namespace));
  /** @param {KubeObject[]} items */
  const jobTable = (items) => {
    const owned = items.filter(({ metadata }) => metadata.ownerReferences?.some((owner) => owner.uid === uid));
    const rows = owned.reverse().map((job) => ({
      key: job.metadata.uid,
      cells: [link("jobs.batch", namespace, job.metadata.name), badge(health("jobs.batch", job)), ago(job.metadata.creationTimestamp)],
    }));
    return rows.length ? table(["Name", "Status", "Created"], rows) : empty("No Jobs yet.");
  };
  return ({ spec, status = {} }) => ({
    details: [
      ["Schedule", [chips([spec.schedule]), spec.timeZone]],
      ["Images", images(spec.jobTemplate.spec.template)],
      ["Concurrency", spec.concurrencyPolicy],
      ["Last run", ago(status.lastScheduleTime)],
      ["Last success", ago(status.lastSuccessfulTime)],
    ],
    cards: card("Jobs", loaded(jobs, jobTable)),
  });
}
