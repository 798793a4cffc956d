// The list of Compose projects, which are found by the label on their workloads and PVCs.

import { badge, empty, loaded, muted, table } from "../components/widgets.js";
import { findingsAbout, workloadLists, workloadsIn } from "../faults/sources.js";
import { h } from "../lib/dom.js";
import { health } from "../lib/health.js";
import { hasCode, withQuery } from "../lib/http.js";
import { collection } from "../lib/kinds.js";
import { draw, pollList } from "../lib/live.js";
import { projectHref } from "../lib/route.js";
import { worstTone } from "../lib/verdict.js";
import { namespaceHint } from "../views/shell.js";
import { PROJECT_LABEL, serviceName } from "./labels.js";

/** @typedef {import("../faults/group.js").Workload} Workload */
/** @typedef {{namespace: string, name: string, workloads: Workload[], volumes: number}} Project */

const MAX_NAMES = 8;

/**
 * @param {Workload[]} workloads
 * @returns {import("../lib/health.js").Health}
 */
export function projectHealth(workloads) {
  if (!workloads.length) return { text: "Down", tone: "neutral" };
  const states = workloads.map(({ id, object }) => health(id, object));
  const found = findingsAbout(workloads);
  if (found.length) return { text: found[0].code, tone: worstTone(found) };
  const up = states.filter((state) => state?.tone !== "bad" && state?.tone !== "warn").length;
  if (up < states.length) return { text: `${up} of ${states.length} up`, tone: "neutral" };
  const runs = states.some((state) => state?.text !== "No replicas" && state?.text !== "Complete" && state?.text !== "Suspended");
  return runs ? { text: "Running", tone: worstTone([]) } : { text: "Stopped", tone: "neutral" };
}

/**
 * @param {Workload[]} workloads
 * @param {import("../lib/kinds.js").KubeObject[]} claims
 */
function projectTable(workloads, claims) {
  /** @type {Map<string, Project>} */
  const projects = new Map();
  const projectOf = (/** @type {import("../lib/kinds.js").KubeObject} */ { metadata: { namespace = "", labels = {} } }) => {
    const name = labels[PROJECT_LABEL];
    const project = projects.get(`${name} ${namespace}`) ?? { namespace, name, workloads: [], volumes: 0 };
    projects.set(`${name} ${namespace}`, project);
    return project;
  };
  for (const workload of workloads) projectOf(workload.object).workloads.push(workload);
  for (const claim of claims) projectOf(claim).volumes += 1;
  if (!projects.size) return empty("No Compose project found. ", h("code", {}, "quorate compose up"), " deploys one.");
  const rows = [...projects].sort(([a], [b]) => (a < b ? -1 : 1)).map(([key, { namespace, name, workloads: own, volumes }]) => {
    const names = own.map(({ object }) => serviceName(object)).sort();
    const more = names.length > MAX_NAMES && muted(` and ${names.length - MAX_NAMES} more`);
    const services = h("span", { class: "prose" }, names.slice(0, MAX_NAMES).join(", ") || muted("–"), more);
    return { key, cells: [h("a", { href: projectHref(namespace, name) }, name), badge(projectHealth(own)), namespace, volumes, services] };
  });
  return table(["Name", "State", "Namespace", "Volumes", "Services"], rows);
}

/** @type {import("../router.js").View} */
export function projectsView(root, { namespace }, signal) {
  const lists = workloadLists(signal, namespace, PROJECT_LABEL);
  const claims = pollList(signal, 5000, withQuery(collection("api/v1", "persistentvolumeclaims", namespace), { labelSelector: PROJECT_LABEL }));
  const [{ source: deployments }] = lists;
  draw(signal, root, () => [
    h("h1", {}, "Compose projects"),
    !namespace && hasCode(deployments.error, 403) && namespaceHint(),
    h("section", { class: "card" }, loaded(deployments, () => projectTable(workloadsIn(lists), claims.value ?? []))),
  ]);
}
