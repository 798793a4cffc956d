// The history of findings, elections and operations, as in `quorate status --since`.

import { codeBadge, sentence, subjectLink } from "../components/findings.js";
import { empty, loaded, muted, notice, table } from "../components/widgets.js";
import { h } from "../lib/dom.js";
import { duration, elapsed } from "../lib/format.js";
import { read } from "../lib/http.js";
import { draw, poll } from "../lib/live.js";
import { selectedNamespace } from "../lib/session.js";

/** @typedef {{category: string, began: number, ended: number, finding: import("../lib/verdict.js").Finding}} Entry */
/** @typedef {{entries: Entry[], completeSince: number}} History Oldest first. Times are Unix seconds; 0 means none. */

const PERIODS = [
  { id: "1h", label: "Last hour", seconds: 3600 },
  { id: "24h", label: "Last 24 hours", seconds: 86_400 },
  { id: "all", label: "All", seconds: 0 },
];
const CLOCK = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" });

/** @param {number} seconds */
const moment = (seconds) => h("time", { title: new Date(seconds * 1000).toString() }, CLOCK.format(seconds * 1000));

/** @param {Entry} entry */
function row({ category, began, ended, finding }) {
  const { kind, namespace, name } = finding.subject;
  const path = [namespace, name].filter(Boolean).join("/");
  const cells = [
    moment(began),
    codeBadge(finding),
    category !== "election" && (ended ? duration((ended - began) * 1000) : h("strong", {}, "ongoing")),
    subjectLink(finding.subject, path || kind),
    h("span", { class: "prose" }, sentence(finding.cause)),
  ];
  return { key: `${began} ${finding.code} ${kind} ${path}`, cells };
}

/**
 * @param {History} history
 * @param {number} seconds
 */
function entryTable({ entries, completeSince }, seconds) {
  const namespace = selectedNamespace();
  const shown = entries.filter(({ finding: { subject } }) => !namespace || !subject.namespace || subject.namespace === namespace);
  const isShorter = !seconds || elapsed(completeSince * 1000) < seconds * 1000;
  return [
    shown.length ? table(["Began", "What", "Lasted", "Subject", "Cause"], shown.reverse().map(row)) : empty("Nothing is on record."),
    completeSince ? isShorter && empty("The history is complete since ", moment(completeSince), ".") : empty("The masters keep no history yet."),
  ];
}

/** @type {import("../router.js").View} */
export function healthHistoryView(root, { query }, signal) {
  const period = PERIODS.find(({ id }) => id === query.get("since")) ?? PERIODS[1];
  /** @type {import("../lib/live.js").Source<History>} */
  const history = poll(signal, 3000, () => read(`findings/history?sinceSeconds=${period.seconds}`, { signal }));
  draw(signal, root, () => [
    h("h1", {}, "Health history", selectedNamespace() && muted(` of the cluster and ${selectedNamespace()}`)),
    h("nav", { class: "tabs", "aria-label": "Period" }, PERIODS.map(({ id, label }) =>
      h("a", { href: `#history?since=${id}`, "aria-current": id === period.id && "page" }, label))),
    Boolean(history.value && history.error) && notice("warn", "The history cannot be read now, and may be out of date."),
    h("section", { class: "card" }, loaded(history, (value) => entryTable(value, period.seconds))),
  ]);
}
