// Draws an emulator's screen and scrollback as text, so that the browser scrolls and selects it.

import { h } from "../lib/dom.js";
import { styledSpan } from "./style.js";

/** @typedef {import("./screen.js").Row} Row */

const MIN_SIZE = 2;
const MAX_SIZE = 500;
/** Characters by which the width of one is measured. */
const RULER = "M".repeat(50);

/**
 * One span per run of a style. Other than ASCII, each character gets a box of its columns, because
 * it may come from a font of another width.
 * @param {Row} row
 */
function drawRow({ cells }) {
  const spans = [];
  let run = "";
  for (const [x, { text, style }] of cells.entries()) {
    if (text === "") continue;
    const next = cells[x + 1];
    if (text.length > 1 || text > "~") {
      const span = styledSpan(text, style);
      span.classList.add(next?.text === "" ? "terminal-wide" : "terminal-narrow");
      spans.push(span);
      continue;
    }
    run += text;
    if (next?.style === style && next.text.length === 1 && next.text <= "~") continue;
    spans.push(styledSpan(run, style));
    run = "";
  }
  return spans;
}

export class TerminalView {
  #emulator;
  #rows = h("div", { class: "terminal-rows" });
  #ruler = h("span", { class: "terminal-ruler", "aria-hidden": "true" }, RULER);
  #cursor = h("div", { class: "terminal-cursor" });
  /** @type {Map<Row, HTMLElement>} */
  #drawn = new Map();
  #frame = 0;
  #atBottom = true;
  #lastScrollTop = 0;
  #observer;

  /**
   * @param {import("./emulator.js").Emulator} emulator
   * @param {HTMLElement} input Is kept at the cursor, where input methods show their candidates.
   * @param {() => void} onResize
   */
  constructor(emulator, input, onResize) {
    this.#emulator = emulator;
    this.#cursor.append(input);
    const content = h("div", { class: "terminal-content" }, this.#rows, this.#cursor, this.#ruler);
    this.element = h("div", { class: "console-output terminal", tabindex: "-1" }, content);
    this.element.addEventListener("scroll", () => {
      const { scrollTop, scrollHeight, clientHeight } = this.element;
      if (scrollHeight - scrollTop - clientHeight < 4) this.#atBottom = true;
      else if (scrollTop < this.#lastScrollTop) this.#atBottom = false;
      this.#lastScrollTop = scrollTop;
    });
    this.#observer = new ResizeObserver(([{ contentRect }]) => {
      if (this.#fit(contentRect)) onResize();
    });
    this.#observer.observe(this.element);
  }

  /** Draws the changes with the next frame. */
  update() {
    this.#frame ||= requestAnimationFrame(() => this.#draw());
  }

  scrollToBottom() {
    this.#atBottom = true;
    this.update();
  }

  dispose() {
    this.#observer.disconnect();
    cancelAnimationFrame(this.#frame);
  }

  /**
   * Gives the emulator the size that fits; returns whether that is a change.
   * @param {DOMRectReadOnly} space
   */
  #fit(space) {
    const ruler = this.#ruler.getBoundingClientRect();
    if (ruler.width === 0) return false;
    /** @param {number} count */
    const limit = (count) => Math.max(MIN_SIZE, Math.min(Math.floor(count), MAX_SIZE));
    const columns = limit((space.width / ruler.width) * RULER.length);
    const rows = limit(space.height / ruler.height);
    // Fills the remainder, so that no part of a scrollback row shows above the screen.
    this.#rows.style.paddingBottom = `${Math.max(0, space.height - rows * ruler.height)}px`;
    this.update();
    const { screen } = this.#emulator;
    if (columns === screen.columns && rows === screen.rows.length) return false;
    this.#emulator.resize(columns, rows);
    return true;
  }

  /** Leaves the elements of unchanged rows alone, so that a selection survives. */
  #draw() {
    this.#frame = 0;
    const { screen, cursorVisible } = this.#emulator;
    const rows = new Set([...screen.scrollback, ...screen.rows]);
    for (const [row, element] of this.#drawn) {
      if (rows.has(row)) continue;
      element.remove();
      this.#drawn.delete(row);
    }
    let next = this.#rows.firstChild;
    for (const row of rows) {
      const known = this.#drawn.get(row);
      const element = known ?? h("div");
      if (!known || row.changed) element.replaceChildren(...drawRow(row));
      row.changed = false;
      this.#drawn.set(row, element);
      if (element === next) next = element.nextSibling;
      else this.#rows.insertBefore(element, next);
    }
    this.#cursor.style.left = `${screen.x}ch`;
    this.#cursor.style.top = `calc(${screen.scrollback.length + screen.y} * var(--console-line))`;
    this.#cursor.classList.toggle("terminal-cursor-shown", cursorVisible);
    if (this.#atBottom) this.element.scrollTop = this.element.scrollHeight;
  }
}
