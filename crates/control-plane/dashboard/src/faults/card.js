// A card of faults: each with its findings and last log lines, a page at a time.

import { codeBadge, sentence, subjectLink } from "../components/findings.js";
import { card, muted, separated } from "../components/widgets.js";
import { colouredLine } from "../console/log_view.js";
import { h } from "../lib/dom.js";
import { kindOf } from "../lib/kinds.js";
import { redraw } from "../lib/live.js";
import { href } from "../lib/route.js";
import { currentVerdict, findingTone } from "../lib/verdict.js";
import { Evidence } from "./evidence.js";

/** @typedef {import("./group.js").Fault} Fault */
/** @typedef {import("./evidence.js").Clues} Clues */

/** Only these are examined, which bounds the requests. */
const PAGE_FAULTS = 8;
const MAX_AFFECTED = 8;
const MAX_MESSAGE = 600;

/** @param {Fault} fault */
function affected({ effects = [] }) {
  const more = effects.length - MAX_AFFECTED;
  const shown = effects.slice(0, MAX_AFFECTED).map((one) =>
    [subjectLink(one.subject, `${one.subject.kind}/${one.subject.name}`), " ", codeBadge(one)]);
  return effects.length > 0 && h("p", {}, muted("Affects "), separated(shown, ", "), more > 0 && muted(` and ${more} more`));
}

/**
 * Where to look next.
 * @param {Fault} fault
 * @param {Clues | undefined} clues
 */
function links({ subject, pod }, clues) {
  const kind = kindOf("v1", "Pod");
  if (!pod || !kind) return null;
  /** @type {(id: string, label: string) => HTMLElement} */
  const tab = (id, label) => h("a", { href: href(kind, subject.namespace, pod.metadata.name, id), title: pod.metadata.name }, label);
  return h("p", { class: "links" },
    subject.kind !== "Pod" && tab("", "Pod"), clues?.run && tab("logs", "Logs"), !pod.node && tab("why", "Why"), tab("events", "Events"));
}

/** @param {Clues | undefined} clues */
function logTail(clues) {
  if (!clues?.run || !clues.log) return null;
  const { lines, problem } = clues.log;
  if (!lines?.length) return h("p", { class: "fault-evidence muted" }, problem ?? "The container has logged nothing.");
  return h("div", { class: "fault-evidence log-tail", role: "group", "aria-label": "Last log lines", tabindex: 0 }, lines.map(colouredLine));
}

/**
 * @param {Fault} fault
 * @param {Clues | undefined} clues
 */
function entry(fault, clues) {
  const { key, subject, findings, effects } = fault;
  const message = clues?.message ?? effects?.[0].cause ?? "";
  const isNews = !findings.some(({ cause }) => cause.includes(message));
  const shortened = isNews && (message.length > MAX_MESSAGE ? `${message.slice(0, MAX_MESSAGE)}…` : message);
  return h("li", { class: `fault ${findingTone(findings[0])}`, "data-key": key },
    h("div", { class: "fault-summary" },
      h("div", { class: "toolbar" },
        h("h3", {}, subjectLink(subject)), subject.name && muted(subject.kind, subject.namespace && ` in ${subject.namespace}`)),
      findings.map((finding) => [
        h("p", {}, codeBadge(finding), " ", sentence(finding.cause)),
        finding.remedy && h("p", { class: "muted" }, "Remedy: ", sentence(finding.remedy)),
      ]),
      affected(fault),
      links(fault, clues)),
    h("div", { class: "fault-details" }, shortened && h("p", { class: "fault-evidence fault-message" }, shortened), logTail(clues)));
}

/**
 * Returns the function that renders the card, or nothing if there is no fault.
 * @param {AbortSignal} signal
 * @param {string} [heading]
 * @returns {(faults: Fault[], scope?: string) => import("../lib/dom.js").Child}
 */
export function faultsCard(signal, heading = "Problems") {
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
    const clues = evidence.about(shown);
    const aside = [scope, !currentVerdict() && "last known state"].filter(Boolean).join(", ");
    return faults.length > 0 && card(heading, [
      h("ul", { class: "faults" }, shown.map((fault, at) => entry(fault, clues[at]))),
      lastPage > 0 && h("footer", { class: "toolbar end" },
        muted(`${first + 1} to ${first + shown.length} of ${faults.length}`), turn("Previous", -1, page === 0), turn("Next", 1, page === lastPage)),
    ], { aside: muted(aside) });
  };
}
