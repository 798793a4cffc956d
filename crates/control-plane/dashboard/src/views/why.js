// The scheduler's explanation of a pod's placement, as `quorate why` prints it.

import { ago, card, empty, facts, link, loaded, muted, notice, stack, table } from "../components/widgets.js";
import { h } from "../lib/dom.js";
import { ApiError, hasCode, read, withQuery } from "../lib/http.js";
import { draw, poll } from "../lib/live.js";

/**
 * @typedef {object} Decision
 * @property {string} node Empty if no node fits.
 * @property {string} message
 * @property {number} nodes
 * @property {number} examined
 * @property {number} feasible
 * @property {{filter: string, nodes: number, examples: string[]}[]} removed
 * @property {{node: string, total: number, parts: Record<string, number>}[]} scores
 * @property {{node: string, victims: string[], violations: number} | null} preemption
 */
/**
 * @typedef {object} Explanation
 * @property {number} term
 * @property {number | null} decidedAtMs
 * @property {Decision | null} decision
 * @property {{lastMs: number, count: number, what: string}[]} history
 */

/** @param {string} name */
const nodeLink = (name) => link("nodes", "", name);

/**
 * @param {Explanation} explanation
 * @param {Decision} decision
 */
function outcome({ term, decidedAtMs }, { node, message, nodes, examined, feasible, preemption }) {
  const victims = preemption?.victims.map((victim) => link("pods", victim.split("/")[0], victim.split("/")[1], victim));
  return [
    !node && notice("warn", message),
    facts([
      ["Chosen node", node ? nodeLink(node) : "None fits"],
      ["Decided", decidedAtMs ? [ago(decidedAtMs), `, in term ${term}`] : "Just now, by simulation: the current leader has no record of the decision"],
      ["Nodes", `${nodes} in the cluster, ${examined} evaluated, ${feasible} feasible`],
      ["Preemption on", preemption && nodeLink(preemption.node)],
      ["Victims", victims && (victims.length ? stack(victims) : "Pods that are already terminating")],
      ["Budgets", preemption?.violations ? `${preemption.violations} of the victims violate a PodDisruptionBudget` : ""],
    ]),
  ];
}

/** @param {Decision} decision */
function comparison({ removed, scores }) {
  const parts = Object.keys(scores[0]?.parts ?? {}).filter((part) => scores.some((score) => score.parts[part]));
  const filters = removed.map(({ filter, nodes, examples }) => ({
    cells: [filter, nodes, examples.map((name, at) => [at > 0 && ", ", nodeLink(name)])],
  }));
  const ranking = scores.map((score) => ({
    cells: [nodeLink(score.node), h("strong", {}, score.total), ...parts.map((part) => score.parts[part])],
  }));
  return [
    filters.length > 0 && card("Removed by filters", table(["Filter", "Nodes", "Examples"], filters)),
    ranking.length > 0 && card("Scores", table(["Node", "Total", ...parts], ranking), { aside: muted("best first") }),
  ];
}

/** @param {Explanation} explanation */
function explanationCards(explanation) {
  const { decision, history } = explanation;
  const steps = history.map(({ lastMs, count, what }) => ({ cells: [h("span", { class: "prose" }, what), count, ago(lastMs)] }));
  return [
    card("Scheduling decision", decision ? outcome(explanation, decision) : empty("No decision is on record.")),
    decision && comparison(decision),
    steps.length > 0 && card("Scheduling history", table(["What", "Count", "Last"], steps)),
  ];
}

/** @type {import("./object.js").Tab} */
export function whyTab(body, { object }, signal) {
  const { namespace, name } = object().metadata;
  /** @type {import("../lib/live.js").Source<Explanation>} */
  const source = poll(signal, 5000, () => read(withQuery("ui/why", { namespace, name }), { signal }));
  draw(signal, body, () => {
    const { value, error } = source;
    if (value) return explanationCards(value);
    // Another scheduler's pod, or one that has gone.
    const unknown = error instanceof ApiError && (hasCode(error, 400) || hasCode(error, 404));
    return card("Scheduling decision", unknown ? empty(`No decision is on record: ${error.message}`) : loaded(source, () => null));
  });
}
