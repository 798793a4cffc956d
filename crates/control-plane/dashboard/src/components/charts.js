// Meters, usage charts and the election timeline, as SVG.

import { h, svg } from "../lib/dom.js";
import { bytes, cores, duration } from "../lib/format.js";
import { card, empty, loaded, muted } from "./widgets.js";

/** @typedef {import("../lib/usage.js").Sample} Sample */

const MIN_SPAN_MS = 60_000;
/** Samples that are further apart are not connected: the page was not measuring in between. */
const GAP_MS = 30_000;

/** @param {number} value */
const roundBinary = (value) => 2 ** Math.ceil(Math.log2(value));

/** @param {number} value */
function roundDecimal(value) {
  const step = 10 ** Math.floor(Math.log10(value));
  return Math.ceil(value / step) * step;
}

const RESOURCES = {
  cpu: { heading: "CPU", format: cores, floor: 0.01, roundUp: roundDecimal },
  memory: { heading: "Memory", format: bytes, floor: 2 ** 20, roundUp: roundBinary },
};

/** @param {number} fraction */
const percent = (fraction) => `${(100 * Math.min(Math.max(fraction, 0), 1)).toFixed(2)}%`;

/**
 * How much of a node's capacity is used.
 * @param {"cpu" | "memory"} resource
 * @param {number} used
 * @param {number} capacity
 */
export function meter(resource, used, capacity) {
  const { format } = RESOURCES[resource];
  const fraction = capacity ? used / capacity : 0;
  const tone = fraction > 0.9 ? "bad" : fraction > 0.75 ? "warn" : "accent";
  return h("div", { class: `meter ${tone}` },
    svg("svg", { "aria-hidden": "true" }, svg("rect", { width: percent(fraction), height: "100%" })),
    h("span", { title: format(used) }, `${Math.round(100 * fraction)}%`, muted(` of ${format(capacity)}`)));
}

/**
 * @param {"cpu" | "memory"} resource
 * @param {Sample[]} samples Oldest first; not empty.
 */
function lineChart(resource, samples) {
  const { heading, format, floor, roundUp } = RESOURCES[resource];
  const end = samples[samples.length - 1].time;
  const span = Math.max(end - samples[0].time, MIN_SPAN_MS);
  const peak = Math.max(...samples.map((sample) => sample[resource]));
  const top = roundUp(Math.max(peak * 1.1, floor));
  /** @type {number[][][]} */
  const runs = [];
  samples.forEach((sample, at) => {
    if (at === 0 || sample.time - samples[at - 1].time > GAP_MS) runs.push([]);
    runs[runs.length - 1].push([100 - (100 * (end - sample.time)) / span, 100 - (100 * sample[resource]) / top]);
  });
  const paths = runs.map((points) => {
    const [first, last] = [points[0], points[points.length - 1]];
    return [
      svg("path", { class: "area", d: `M${first[0]},100 L${points.join(" ")} V100 Z` }),
      svg("path", { class: "line", d: `M${points.join(" ")} h0` }),
      svg("path", { class: "line dot", d: `M${last} h0` }),
    ];
  });
  const label = `${heading} usage over ${duration(span)}, peak ${format(peak)}`;
  return h("figure", { class: "chart" },
    h("div", { class: "axis-y", "aria-hidden": "true" }, [top, top / 2, 0].map((value) => h("span", {}, format(value)))),
    svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": label },
      svg("path", { class: "rules", d: "M0,0 H100 M0,50 H100 M0,100 H100" }), paths),
    timeAxis(span, span === MIN_SPAN_MS && "recording in this tab"));
}

/**
 * @param {number} span
 * @param {string | false} [note]
 */
const timeAxis = (span, note) =>
  h("div", { class: "axis-x", "aria-hidden": "true" }, [`${duration(span)} ago`, note, "now"].map((text) => h("span", {}, text)));

/**
 * A CPU card and a memory card.
 * @param {import("../lib/live.js").Source<Sample[]>} source
 * @param {Record<string, {cpu: number, memory: number}>} [bounds] Such as request and limit; 0 means none.
 */
export function usageCards(source, bounds = {}) {
  return /** @type {const} */ (["cpu", "memory"]).map((resource) => {
    const { heading, format } = RESOURCES[resource];
    const latest = source.value?.at(-1);
    const notes = Object.entries(bounds).filter(([, bound]) => bound[resource]);
    const current = latest && Date.now() - latest.time < GAP_MS && h("strong", {}, format(latest[resource]));
    const aside = h("span", {}, current,
      notes.map(([name, bound], at) => muted(`${current || at ? " · " : ""}${name} ${format(bound[resource])}`)));
    const chart = loaded(source, (samples) => (samples.length ? lineChart(resource, samples) : empty("No measurements yet.")));
    return card(heading, chart, { half: true, aside });
  });
}

/**
 * One lane for each master, with a bar for each of its terms as leader.
 * @param {string[]} masters
 * @param {import("../lib/control-plane.js").Election[]} elections Newest first; not empty.
 * @param {boolean} led Whether the newest leader still leads.
 */
export function electionTimeline(masters, elections, led) {
  const span = Math.max(elections[elections.length - 1].ageMs, 1000);
  const lanes = [...new Set([...masters, ...elections.map(({ leader }) => leader)])].map((name) => {
    const bars = elections.map(({ leader, term, ageMs }, at) => {
      // A term of a few seconds stays visible in a history of days.
      const width = Math.max((ageMs - (elections[at - 1]?.ageMs ?? 0)) / span, 0.01);
      const x = Math.min(1 - ageMs / span, 1 - width);
      const bar = { class: at === 0 && led ? "current" : "past", x: percent(x), width: percent(width), height: "100%", rx: 3 };
      return leader === name && svg("rect", bar, svg("title", {}, `Term ${term}`));
    });
    return [h("span", {}, name), svg("svg", {}, bars)];
  });
  return h("figure", { class: "timeline", role: "img", "aria-label": "Leaders over time" }, lanes, timeAxis(span));
}
