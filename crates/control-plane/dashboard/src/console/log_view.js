// The scrolling list of log lines: colours, filter, and a bound on what is kept.

import { h } from "../lib/dom.js";
import { Parser } from "./ansi.js";
import { PLAIN, applySgr, styledSpan } from "./style.js";

/** @typedef {import("./style.js").Style} Style */
/** @typedef {{text: string, style: Style}} Run */
/** @typedef {{time: string, runs: Run[], cost: number, source?: string, isEvent?: boolean, element?: HTMLElement}} Entry */

const MAX_LINES = 5000;
/** Limit of the lines' total cost: their characters, plus a charge for each styled run. */
const MAX_COST = 2_000_000;
const RUN_COST = 40;
/** The number of `log-source-N` classes. */
const SOURCE_COLOURS = 5;

/**
 * Applies the colours of a line and drops its other sequences. A carriage return starts the line
 * again, as progress bars expect.
 * @param {string} text
 * @param {Style} style The style that the previous line left.
 */
function parseColours(text, style) {
  /** @type {Run[]} */
  let runs = [];
  let overwrite = false;
  /** @param {string} text */
  const print = (text) => {
    if (overwrite) runs = [];
    overwrite = false;
    runs.push({ text, style });
  };
  new Parser({
    print,
    control: (control) => {
      if (control === "\t") print(control);
      if (control === "\r") overwrite = true;
    },
    escape: () => {},
    csi: (name, parameters) => {
      if (name === "m") style = applySgr(style, parameters);
    },
  }).write(text);
  return { runs, style };
}

/**
 * One line on its own, outside a `LogView`.
 * @param {string} text
 */
export function colouredLine(text) {
  // `render` copies attributes, which the CSP forbids for styles, so a changed line is replaced.
  return h("div", { "data-key": text }, parseColours(text, PLAIN).runs.map((run) => styledSpan(run.text, run.style)));
}

/**
 * @param {Entry} entry
 * @param {(source: string) => number} colourOf
 */
function drawEntry({ time, runs, source, isEvent }, colourOf) {
  if (isEvent) return h("div", { class: "log-event" }, runs[0].text);
  const stamp = time && h("time", { datetime: time }, `${time.slice(0, 23)}Z `);
  const spans = runs.map(({ text, style }) => styledSpan(text, style));
  const label = source && h("span", { class: `log-source log-source-${colourOf(source)}` }, `${source} `);
  return h("div", { class: "log-line" }, stamp, label, h("span", { class: "log-text" }, spans));
}

export class LogView {
  element = h("div", {
    class: "console-output log",
    role: "log",
    "aria-label": "Log",
    "aria-live": "off",
    tabindex: "0",
  });
  /** @type {Entry[]} */
  #entries = [];
  #cost = 0;
  #dropped = 0;
  #style = PLAIN;
  /** The colour of each source, in order of appearance. @type {Map<string, number>} */
  #colours = new Map();
  #filter = "";
  #following = true;
  #lastScrollTop = 0;
  #frame = 0;
  #onChange;

  /** @param {(state: {following: boolean, summary: string}) => void} onChange */
  constructor(onChange) {
    this.#onChange = onChange;
    this.element.addEventListener("scroll", () => {
      const { scrollTop, scrollHeight, clientHeight } = this.element;
      const atBottom = scrollHeight - scrollTop - clientHeight < 4;
      if (scrollTop < this.#lastScrollTop && !atBottom) this.follow(false);
      if (scrollTop > this.#lastScrollTop && atBottom) this.follow(true);
      this.#lastScrollTop = scrollTop;
    });
    // While lines pour in, following could undo the scrolling before it is reported.
    this.element.addEventListener(
      "wheel",
      (event) => {
        if (event.deltaY < 0 && this.element.scrollTop > 0) this.follow(false);
      },
      { passive: true },
    );
  }

  /**
   * @param {import("./log_cursor.js").LogLine} line
   * @param {string} [source] Its container, in a log of several. Styles then end with the line.
   */
  addLine({ time, text }, source) {
    const { runs, style } = parseColours(text, source ? PLAIN : this.#style);
    if (source && !this.#colours.has(source)) this.#colours.set(source, this.#colours.size % SOURCE_COLOURS);
    this.#style = style;
    this.#add({ time, runs, source, cost: text.length + RUN_COST * runs.length });
  }

  /** @param {string} text */
  addEvent(text) {
    this.#style = PLAIN;
    this.#add({ time: "", runs: [{ text, style: PLAIN }], cost: text.length, isEvent: true });
  }

  clear() {
    this.#entries = [];
    this.#cost = this.#dropped = 0;
    this.#colours.clear();
    this.#style = PLAIN;
    this.element.replaceChildren();
    this.follow(true);
  }

  /** @param {string} text Only lines that contain it, in any case, are shown. */
  filter(text) {
    this.#filter = text.toLowerCase();
    for (const entry of this.#entries) {
      if (entry.element) entry.element.hidden = !this.#matches(entry);
    }
    this.update();
  }

  /** @param {boolean} following Whether to keep the newest line in view. */
  follow(following) {
    this.#following = following;
    this.update();
  }

  /** Draws the changes with the next frame. */
  update() {
    this.#frame ||= requestAnimationFrame(() => this.#draw());
  }

  /** @param {Entry} entry */
  #add(entry) {
    this.#entries.push(entry);
    this.#cost += entry.cost;
    while (this.#entries.length > MAX_LINES || this.#cost > MAX_COST) {
      const oldest = this.#entries.shift();
      oldest?.element?.remove();
      this.#cost -= oldest?.cost ?? 0;
      this.#dropped += 1;
    }
    this.update();
  }

  /** @param {Entry} entry */
  #matches({ runs, source = "", isEvent }) {
    if (isEvent || this.#filter === "") return true;
    return `${source} ${runs.map((run) => run.text).join("")}`.toLowerCase().includes(this.#filter);
  }

  #draw() {
    this.#frame = 0;
    const added = document.createDocumentFragment();
    for (const entry of this.#entries.filter(({ element }) => !element)) {
      entry.element = added.appendChild(drawEntry(entry, (source) => this.#colours.get(source) ?? 0));
      entry.element.hidden = !this.#matches(entry);
    }
    this.element.append(added);
    if (this.#following) {
      this.element.scrollTop = this.element.scrollHeight;
      this.#lastScrollTop = this.element.scrollTop;
    }
    const lines = this.#entries.filter(({ isEvent }) => !isEvent);
    const matching = this.#filter ? `${lines.filter(({ element }) => !element?.hidden).length} of ` : "";
    const total = `${this.#dropped ? "the last " : ""}${lines.length} ${lines.length === 1 ? "line" : "lines"}`;
    this.#onChange({ following: this.#following, summary: matching + total });
  }
}
