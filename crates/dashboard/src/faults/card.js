// The Problems card: each fault with its cause and last log lines, a page at a time.

import { badge, card, link, muted, referenceLink, separated } from "../components/widgets.js";
import { colouredLine } from "../console/log_view.js";
import { h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { replicas } from "../lib/health.js";
import { kindOf } from "../lib/kinds.js";
import { redraw } from "../lib/live.js";
import { href } from "../lib/route.js";
import { Evidence } from "./evidence.js";

/** @typedef {import("./find.js").Fault} Fault */
/** @typedef {import("./evidence.js").Finding} Finding */

/** Only these are examined, which bounds the requests. */
const PAGE_FAULTS = 8;
const MAX_AFFECTED = 8;
const MAX_MESSAGE = 600;

/** @param {Fault} fault */
function extent({ workload, pods, affected }) {
  if (affected) return pods.length > 0 && plural(pods.length, "pod");
  const counts = workload && workload.kind !== "Job" && replicas(workload.object);
  return counts && `${counts.ready} of ${counts.desired} ready`;
}

/**
 * Where to look next.
 * @param {Fault} fault
 * @param {Finding | undefined} finding
 */
function links({ subject, pods: [pod], affected }, finding) {
  if (affected) {
    const more = affected.length - MAX_AFFECTED;
    const shown = affected.slice(0, MAX_AFFECTED).map((one) => referenceLink(one));
    return affected.length > 0 && h("p", {}, muted("Affects "), separated(shown, ", "), more > 0 && muted(` and ${more} more`));
  }
  const kind = kindOf("v1", "Pod");
  /** @type {(id: string, label: string) => HTMLElement | undefined} */
  const tab = (id, label) => kind && h("a", { href: href(kind, subject.namespace, pod.metadata.name, id), title: pod.metadata.name }, label);
  return h("p", { class: "links" },
    muted(`${subject.kind} in ${subject.namespace}`),
    pod && [subject.kind !== "Pod" && tab("", "Pod"), finding?.cause?.run && tab("logs", "Logs"), !pod.node && tab("why", "Why"), tab("events", "Events")]);
}

/** @param {Finding | undefined} finding */
function logTail(finding) {
  if (!finding?.cause?.run || !finding.log) return null;
  const { lines, problem } = finding.log;
  if (!lines?.length) return h("p", { class: "fault-evidence muted" }, problem ?? "The container has logged nothing.");
  return h("div", { class: "fault-evidence log-tail", role: "group", "aria-label": "Last log lines", tabindex: 0 }, lines.map(colouredLine));
}

/**
 * @param {Fault} fault
 * @param {Finding | undefined} finding
 */
function entry(fault, finding) {
  const { key, subject, tone, pods, affected } = fault;
  const { title, text, message = "" } = finding?.cause ?? { title: (!affected && pods[0]?.status) || "Failing" };
  const shortened = message.length > MAX_MESSAGE ? `${message.slice(0, MAX_MESSAGE)}…` : message;
  return h("li", { class: `fault ${tone}`, "data-key": key },
    h("div", { class: "fault-summary" },
      h("div", { class: "toolbar" },
        h("h3", {}, link(kindOf(subject.apiVersion, subject.kind), subject.namespace, subject.name)),
        badge({ text: title, tone }), muted(extent(fault))),
      text && h("p", {}, text),
      links(fault, finding)),
    h("div", { class: "fault-details" }, shortened && h("p", { class: "fault-evidence fault-message" }, shortened), logTail(finding)));
}

/**
 * Returns the function that renders the card, or nothing if there is no fault.
 * @param {AbortSignal} signal
 * @returns {(faults: Fault[], scope?: string) => import("../lib/dom.js").Child}
 */
export function faultsCard(signal) {
  const evidence = new Evidence(signal);
  let page = 0;
  /** @type {(label: string, step: number, disabled: boolean) => HTMLElement} */
  const turn = (label, step, disabled) => {
    const onclick = () => {
      page += step;
      redraw();
    };
    return h("button", { disabled, onclick }, label);
  };
  return (faults, scope) => {
    const lastPage = Math.max(Math.ceil(faults.length / PAGE_FAULTS) - 1, 0);
    page = Math.min(Math.max(page, 0), lastPage);
    const first = page * PAGE_FAULTS;
    const shown = faults.slice(first, first + PAGE_FAULTS);
    const findings = evidence.about(shown);
    return faults.length > 0 && card("Problems", [
      h("ul", { class: "faults" }, shown.map((fault, at) => entry(fault, findings[at]))),
      lastPage > 0 && h("footer", { class: "toolbar end" },
        muted(`${first + 1} to ${first + shown.length} of ${faults.length}`), turn("Previous", -1, page === 0), turn("Next", 1, page === lastPage)),
    ], { aside: scope && muted(scope) });
  };
}
