// Terminal emulator: the control functions of xterm that shells and full-screen programs use.
// Mouse reporting, custom tab stops and origin mode are not implemented.

import { Parser } from "./ansi.js";
import { Screen } from "./screen.js";
import { PLAIN, applySgr } from "./style.js";

const TAB_WIDTH = 8;
/** The DEC line drawing set, which replaces the characters from "`" to "~". */
const LINE_DRAWING = "◆▒␉␌␍␊°±␤␋┘┐┌└┼⎺⎻─⎼⎽├┤┴┬│≤≥π≠£·";

/**
 * Control sequences whose parameter is a count or a position, and defaults to 1.
 * @type {Record<string, (screen: Screen, n: number) => void>}
 */
const COUNTED = {
  "@": (screen, n) => screen.insertCells(n),
  A: (screen, n) => screen.moveDown(-n),
  B: (screen, n) => screen.moveDown(n),
  C: (screen, n) => screen.moveTo(screen.x + n, screen.y),
  D: (screen, n) => screen.moveTo(screen.x - n, screen.y),
  E: (screen, n) => screen.moveTo(0, screen.y + n),
  F: (screen, n) => screen.moveTo(0, screen.y - n),
  G: (screen, n) => screen.moveTo(n - 1, screen.y),
  I: (screen, n) => screen.moveTo((Math.floor(screen.x / TAB_WIDTH) + n) * TAB_WIDTH, screen.y),
  L: (screen, n) => {
    screen.insertRows(screen.y, n);
    screen.moveTo(0, screen.y);
  },
  M: (screen, n) => {
    screen.deleteRows(screen.y, n);
    screen.moveTo(0, screen.y);
  },
  P: (screen, n) => screen.deleteCells(n),
  S: (screen, n) => screen.scrollUp(n),
  T: (screen, n) => screen.insertRows(screen.top, n),
  X: (screen, n) => screen.erase(screen.y, screen.x, screen.x + n),
  Z: (screen, n) => screen.moveTo((Math.ceil(screen.x / TAB_WIDTH) - n) * TAB_WIDTH, screen.y),
  "`": (screen, n) => screen.moveTo(n - 1, screen.y),
  d: (screen, n) => screen.moveTo(screen.x, n - 1),
};

export class Emulator {
  #main = new Screen(80, 24, true);
  /** The screen that is shown: the main one, or the alternate one of a full-screen program. */
  screen = this.#main;
  cursorVisible = true;
  applicationCursorKeys = false;
  bracketedPaste = false;
  /** Whether G0 and G1 are the line drawing set, and which of them is in use. */
  #lineDrawing = [false, false];
  #characterSet = 0;
  #lastCharacter = "";
  #reply;
  #parser = new Parser({
    print: (text) => this.#print(text),
    control: (control) => this.#control(control),
    escape: (name) => this.#escape(name),
    csi: (name, parameters) => this.#csi(name, parameters),
  });

  /** @param {(text: string) => void} reply Sends the answer to a program's query. */
  constructor(reply) {
    this.#reply = reply;
  }

  /** @param {string} text */
  write(text) {
    this.#parser.write(text);
  }

  /**
   * @param {number} columns
   * @param {number} rows
   */
  resize(columns, rows) {
    for (const screen of new Set([this.#main, this.screen])) screen.resize(columns, rows);
  }

  /** Restores the initial modes and the main screen, and keeps its text. */
  resetModes() {
    const screen = (this.screen = this.#main);
    this.cursorVisible = screen.autowrap = true;
    this.applicationCursorKeys = this.bracketedPaste = screen.insertMode = false;
    this.#lineDrawing = [false, false];
    this.#characterSet = 0;
    screen.style = PLAIN;
    screen.top = 0;
    screen.bottom = screen.rows.length - 1;
  }

  /** @param {string} text */
  #print(text) {
    const lineDrawing = this.#lineDrawing[this.#characterSet];
    for (const character of text) {
      this.#lastCharacter = (lineDrawing && LINE_DRAWING[character.charCodeAt(0) - 0x60]) || character;
      this.screen.put(this.#lastCharacter);
    }
  }

  /** @param {string} control */
  #control(control) {
    const { screen } = this;
    if (control === "\r") screen.moveTo(0, screen.y);
    else if ("\n\v\f".includes(control)) screen.lineFeed();
    else if (control === "\b") COUNTED.D(screen, 1);
    else if (control === "\t") COUNTED.I(screen, 1);
    else if (control === "\x0e") this.#characterSet = 1;
    else if (control === "\x0f") this.#characterSet = 0;
  }

  /** @param {string} name */
  #escape(name) {
    const { screen } = this;
    if (name === "7") screen.saveCursor();
    else if (name === "8") screen.restoreCursor();
    else if (name === "D") screen.lineFeed();
    else if (name === "E") [..."\r\n"].forEach((control) => this.#control(control));
    else if (name === "M") screen.reverseLineFeed();
    else if (name[0] === "(") this.#lineDrawing[0] = name === "(0";
    else if (name[0] === ")") this.#lineDrawing[1] = name === ")0";
    else if (name === "c") {
      this.resetModes();
      this.screen.moveTo(0, 0);
      this.#eraseDisplay(2);
    }
  }

  /**
   * @param {string} name
   * @param {number[][]} parameters
   */
  #csi(name, parameters) {
    const { screen } = this;
    const values = parameters.map(([value]) => value);
    const [first, second = 0] = values;
    switch (name) {
      case "m":
        screen.style = applySgr(screen.style, parameters);
        return;
      case "H":
      case "f":
        return screen.moveTo(second - 1, first - 1);
      case "J":
        return this.#eraseDisplay(first);
      case "K":
        return this.#eraseLine(first);
      case "b":
        return this.#print(this.#lastCharacter.repeat(Math.min(first || 1, screen.columns)));
      case "r":
        return this.#setScrollRegion(first, second);
      case "s":
        return screen.saveCursor();
      case "u":
        return screen.restoreCursor();
      case "h":
      case "l":
        if (values.includes(4)) screen.insertMode = name === "h";
        return;
      case "?h":
      case "?l":
        return values.forEach((mode) => this.#setPrivateMode(mode, name === "?h"));
      case "!p":
        return this.resetModes();
      case "c":
        // A VT100 with the advanced video option.
        return this.#reply("\x1b[?1;2c");
      case "n":
        if (first === 5) this.#reply("\x1b[0n");
        if (first === 6) this.#reply(`\x1b[${screen.y + 1};${screen.x + 1}R`);
        return;
      default:
        return COUNTED[name]?.(screen, first || 1);
    }
  }

  /** @param {number} mode 0: from the cursor; 1: up to it; 2: all. */
  #eraseLine(mode) {
    const { screen } = this;
    screen.erase(screen.y, mode === 0 ? screen.x : 0, mode === 1 ? screen.x + 1 : screen.columns);
  }

  /** @param {number} mode As for a line; 3: the scrollback. */
  #eraseDisplay(mode) {
    const { screen } = this;
    if (mode === 3) screen.scrollback = [];
    if (mode > 2) return;
    this.#eraseLine(mode);
    for (let y = 0; y < screen.rows.length; y++) {
      if ((y < screen.y && mode !== 0) || (y > screen.y && mode !== 1)) screen.erase(y, 0, screen.columns);
    }
  }

  /**
   * @param {number} first
   * @param {number} last
   */
  #setScrollRegion(first, last) {
    const { screen } = this;
    const top = (first || 1) - 1;
    const bottom = Math.min(last || Infinity, screen.rows.length) - 1;
    if (top >= bottom) return;
    screen.top = top;
    screen.bottom = bottom;
    screen.moveTo(0, 0);
  }

  /**
   * @param {number} mode
   * @param {boolean} on
   */
  #setPrivateMode(mode, on) {
    if (mode === 1) this.applicationCursorKeys = on;
    else if (mode === 7) this.screen.autowrap = on;
    else if (mode === 25) this.cursorVisible = on;
    else if (mode === 2004) this.bracketedPaste = on;
    else if ([47, 1047, 1049].includes(mode)) {
      // The main screen keeps its own cursor meanwhile.
      const main = this.#main;
      this.screen = on ? new Screen(main.columns, main.rows.length, false) : main;
      this.screen.moveTo(main.x, main.y);
    }
  }
}
