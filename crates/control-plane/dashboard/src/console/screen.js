// The character grid of a terminal, with its cursor, scroll region and scrollback.

import { PLAIN } from "./style.js";

/** @typedef {import("./style.js").Style} Style */
/** @typedef {{text: string, style: Style}} Cell The right half of a wide character has no text. */
/** @typedef {{cells: Cell[], changed: boolean}} Row Cells past the end of the array are blank. */

const SCROLLBACK_ROWS = 2000;
/** UTF-16 units of one character with its combining marks. */
const MAX_CELL_LENGTH = 16;
/** @type {Cell} */
const BLANK = { text: " ", style: PLAIN };
const ZERO_WIDTH = /[\p{Mn}\p{Me}\p{Cf}]/u;
const WIDE =
  /[\u1100-\u115f\u2e80-\u303e\u3041-\ua4cf\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff01-\uff60\uffe0-\uffe6\u{20000}-\u{3fffd}\p{Emoji_Presentation}]/u;

/**
 * Columns that a code point takes.
 * @param {string} character
 */
function widthOf(character) {
  if (character < "\u0300") return 1;
  if (ZERO_WIDTH.test(character)) return 0;
  return WIDE.test(character) ? 2 : 1;
}

/** @type {(value: number, low: number, high: number) => number} */
const clamp = (value, low, high) => Math.max(low, Math.min(value, high));

export class Screen {
  /** @type {Row[]} */
  rows = [];
  /** @type {Row[]} */
  scrollback = [];
  columns = 1;
  x = 0;
  y = 0;
  style = PLAIN;
  /** First and last row of the scroll region. */
  top = 0;
  bottom = 0;
  autowrap = true;
  insertMode = false;
  /** The cursor is on the last column, which has been written: the next character wraps. */
  #wrapPending = false;
  #saved = { x: 0, y: 0, style: PLAIN };
  #keepsScrollback;

  /**
   * @param {number} columns
   * @param {number} rows
   * @param {boolean} keepsScrollback
   */
  constructor(columns, rows, keepsScrollback) {
    this.#keepsScrollback = keepsScrollback;
    this.resize(columns, rows);
  }

  /**
   * Changes the size, keeping the cursor's row visible. Lines are not rewrapped.
   * @param {number} columns
   * @param {number} rows
   */
  resize(columns, rows) {
    this.rows.length = Math.min(this.rows.length, Math.max(rows, this.y + 1));
    const above = this.rows.splice(0, Math.max(0, this.rows.length - rows));
    this.#keep(above);
    this.y -= above.length;
    while (this.rows.length < rows) this.rows.push({ cells: [], changed: true });
    this.columns = columns;
    this.top = 0;
    this.bottom = rows - 1;
    this.moveTo(this.x, this.y);
  }

  /**
   * @param {number} x
   * @param {number} y
   */
  moveTo(x, y) {
    this.x = clamp(x, 0, this.columns - 1);
    this.y = clamp(y, 0, this.rows.length - 1);
    this.#wrapPending = false;
  }

  /**
   * Moves down, or up if negative, but not out of the scroll region.
   * @param {number} count
   */
  moveDown(count) {
    const low = this.y >= this.top ? this.top : 0;
    const high = this.y <= this.bottom ? this.bottom : this.rows.length - 1;
    this.moveTo(this.x, clamp(this.y + count, low, high));
  }

  saveCursor() {
    this.#saved = { x: this.x, y: this.y, style: this.style };
  }

  restoreCursor() {
    this.moveTo(this.#saved.x, this.#saved.y);
    this.style = this.#saved.style;
  }

  /** @param {string} character One code point. */
  put(character) {
    const width = widthOf(character);
    if (width === 0) return this.#combine(character);
    if (this.#wrapPending || this.x + width > this.columns) {
      if (this.autowrap) this.lineFeed();
      this.moveTo(this.autowrap ? 0 : this.columns - width, this.y);
    }
    if (this.insertMode) this.insertCells(width);
    const cells = this.#edit(this.y, this.x, this.x + width);
    cells[this.x] = { text: character, style: this.style };
    if (width === 2) cells[this.x + 1] = { text: "", style: this.style };
    const next = this.x + width;
    this.moveTo(next, this.y);
    this.#wrapPending = next >= this.columns;
  }

  /** @param {string} mark */
  #combine(mark) {
    const row = this.rows[this.y];
    let x = this.#wrapPending ? this.x : this.x - 1;
    if (row.cells[x]?.text === "") x -= 1;
    const cell = row.cells[x];
    if (!cell || cell.text.length >= MAX_CELL_LENGTH) return;
    row.cells[x] = { ...cell, text: cell.text + mark };
    row.changed = true;
  }

  lineFeed() {
    if (this.y === this.bottom) this.scrollUp(1);
    this.moveDown(1);
  }

  reverseLineFeed() {
    if (this.y === this.top) this.insertRows(this.top, 1);
    this.moveDown(-1);
  }

  /** @param {number} count */
  scrollUp(count) {
    const removed = this.deleteRows(this.top, count);
    if (this.top === 0) this.#keep(removed);
  }

  /**
   * Inserts blank rows within the scroll region, pushing rows out at its bottom.
   * @param {number} y
   * @param {number} count
   */
  insertRows(y, count) {
    const blank = this.#blankRows(y, count);
    this.rows.splice(this.bottom + 1 - blank.length, blank.length);
    this.rows.splice(y, 0, ...blank);
  }

  /**
   * Removes and returns rows of the scroll region, which is filled up at its bottom.
   * @param {number} y
   * @param {number} count
   */
  deleteRows(y, count) {
    const blank = this.#blankRows(y, count);
    this.rows.splice(this.bottom + 1, 0, ...blank);
    return this.rows.splice(y, blank.length);
  }

  /** @param {number} count */
  insertCells(count) {
    const cells = this.#edit(this.y, this.x, this.x);
    cells.splice(this.x, 0, ...this.#blankCells(Math.min(count, this.columns)));
    cells.splice(this.columns);
  }

  /** @param {number} count */
  deleteCells(count) {
    const end = Math.min(this.x + count, this.columns);
    const cells = this.#edit(this.y, this.x, end);
    cells.splice(this.columns);
    cells.splice(this.x, end - this.x);
    this.erase(this.y, this.columns - (end - this.x), this.columns);
  }

  /**
   * Blanks the columns of a row from `from` up to, but not including, `to`.
   * @param {number} y
   * @param {number} from
   * @param {number} to
   */
  erase(y, from, to) {
    const end = Math.min(to, this.columns);
    const cells = this.#edit(y, from, end);
    if (end === this.columns) cells.splice(this.style.background ? end : from);
    cells.fill(this.#blankCell(), from, end);
  }

  /**
   * The cells of a row, ready for a change of this range: they exist, and no wide character crosses
   * its ends.
   * @param {number} y
   * @param {number} from
   * @param {number} to
   */
  #edit(y, from, to) {
    const { cells } = this.rows[y];
    this.rows[y].changed = true;
    while (cells.length < to) cells.push(BLANK);
    if (cells[from]?.text === "") cells.fill(BLANK, from - 1, from + 1);
    if (cells[to]?.text === "") cells.fill(BLANK, to - 1, to + 1);
    return cells;
  }

  /**
   * As in xterm, erased cells take the current background.
   * @returns {Cell}
   */
  #blankCell() {
    const { background } = this.style;
    return background ? { text: " ", style: { ...PLAIN, background } } : BLANK;
  }

  /**
   * @param {number} count
   * @returns {Cell[]}
   */
  #blankCells(count) {
    return Array(count).fill(this.#blankCell());
  }

  /**
   * Up to `count` new rows: as many as the scroll region has from `y` on, none if `y` is outside.
   * @param {number} y
   * @param {number} count
   * @returns {Row[]}
   */
  #blankRows(y, count) {
    const length = y < this.top ? 0 : clamp(this.bottom + 1 - y, 0, count);
    const width = this.style.background ? this.columns : 0;
    return Array.from({ length }, () => ({ cells: this.#blankCells(width), changed: true }));
  }

  /** @param {Row[]} rows */
  #keep(rows) {
    if (!this.#keepsScrollback) return;
    this.scrollback.push(...rows);
    while (this.scrollback.length > SCROLLBACK_ROWS) this.scrollback.shift();
  }
}
