// Terminal input: turns keys, input methods, pasted text and on-screen keys into what xterm sends.

import { h } from "../lib/dom.js";

/** Characters of one paste. */
const MAX_PASTE = 1 << 20;
/** @type {Record<string, string>} */
const CURSOR_KEYS = { ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", Home: "H", End: "F" };
/** @type {Record<string, string>} */
const PF_KEYS = { F1: "P", F2: "Q", F3: "R", F4: "S" };
/** @type {Record<string, number>} */
const TILDE_KEYS = { Insert: 2, Delete: 3, PageUp: 5, PageDown: 6, F5: 15, F6: 17, F7: 18, F8: 19, F9: 20, F10: 21 };
/** @type {Record<string, string>} */
const CHARACTER_KEYS = { Enter: "\r", Tab: "\t", Escape: "\x1b", Backspace: "\x7f" };
/** Label and name of the keys that phones lack. */
const SCREEN_KEYS = [
  ["Esc", "Escape"],
  ["Tab", "Tab"],
  ["←", "ArrowLeft"],
  ["↓", "ArrowDown"],
  ["↑", "ArrowUp"],
  ["→", "ArrowRight"],
];

/** @typedef {{key: string, shiftKey?: boolean, altKey?: boolean, ctrlKey?: boolean}} Key */

/** @param {string} character */
function withControl(character) {
  if (character === " ") return "\0";
  if (character === "/") return "\x1f";
  return /^[@-_a-z]$/.test(character) ? String.fromCharCode(character.charCodeAt(0) & 0x1f) : undefined;
}

/**
 * What a key sends; undefined for ordinary text, and for keys that send nothing.
 * @param {Key} pressed
 * @param {boolean} applicationCursorKeys
 */
function encodeKey({ key, shiftKey = false, altKey = false, ctrlKey = false }, applicationCursorKeys) {
  const modifiers = 1 + Number(shiftKey) + 2 * Number(altKey) + 4 * Number(ctrlKey);
  const letter = CURSOR_KEYS[key] ?? PF_KEYS[key];
  if (letter && modifiers > 1) return `\x1b[1;${modifiers}${letter}`;
  if (letter) return `\x1b${applicationCursorKeys || key in PF_KEYS ? "O" : "["}${letter}`;
  if (key in TILDE_KEYS) return `\x1b[${TILDE_KEYS[key]}${modifiers > 1 ? `;${modifiers}` : ""}~`;
  if (key in CHARACTER_KEYS) return (altKey ? "\x1b" : "") + CHARACTER_KEYS[key];
  // Control and Alt together are AltGr on Windows, and Option types symbols on a Mac.
  if (ctrlKey && !altKey) return withControl(key);
  return altKey && !ctrlKey && /^[a-z.]$/.test(key) ? `\x1b${key}` : undefined;
}

/**
 * Copy, paste, the system's shortcuts, and Shift+Tab, with which keyboard users leave the terminal.
 * @param {KeyboardEvent} event
 */
function isForBrowser({ key, shiftKey, ctrlKey, metaKey, isComposing }) {
  if (metaKey || isComposing) return true;
  if (ctrlKey) return key === "v" || (shiftKey && /^[a-z]$/i.test(key));
  return shiftKey && (key === "Tab" || key === "Insert");
}

export class TerminalInput {
  /** Has the focus while the terminal has it. */
  field = h("textarea", {
    class: "terminal-input",
    "aria-label": "Terminal input",
    autocapitalize: "none",
    autocomplete: "off",
    autocorrect: "off",
    spellcheck: "false",
  });
  #controlKey = this.#screenKey("Ctrl", () => this.#holdControl(!this.#controlHeld));
  #controlHeld = false;
  #emulator;
  #send;
  #report;

  /**
   * @param {import("./emulator.js").Emulator} emulator
   * @param {(text: string) => void} send
   * @param {(problem: string) => void} report
   */
  constructor(emulator, send, report) {
    this.#emulator = emulator;
    this.#send = send;
    this.#report = report;
    this.#holdControl(false);
    this.screenKeys = h(
      "div",
      { class: "terminal-keys" },
      this.#controlKey,
      SCREEN_KEYS.map(([label, key]) => this.#screenKey(label, () => this.#press({ key }))),
      this.#screenKey("Paste", () => this.#pasteFromClipboard()),
    );
    this.field.addEventListener("keydown", (event) => {
      if (!isForBrowser(event) && this.#press(event)) event.preventDefault();
    });
    this.field.addEventListener("beforeinput", (event) => {
      // On-screen keyboards may not report which key was pressed.
      if (event.inputType === "deleteContentBackward" && !event.isComposing) this.#press({ key: "Backspace" });
    });
    this.field.addEventListener("input", (event) => {
      if (!(event instanceof InputEvent && event.isComposing)) this.#sendTyped();
    });
    this.field.addEventListener("compositionstart", () => this.field.classList.add("terminal-composing"));
    this.field.addEventListener("compositionend", () => this.#sendTyped());
    this.field.addEventListener("paste", (event) => {
      event.preventDefault();
      this.#paste(event.clipboardData?.getData("text/plain") ?? "");
    });
  }

  focus() {
    this.field.focus({ preventScroll: true });
  }

  /**
   * Lets a click on the output, or typing after a selection, return the focus to the input.
   * @param {HTMLElement} output
   */
  captureFrom(output) {
    output.addEventListener("click", () => {
      if (document.getSelection()?.type !== "Range") this.focus();
    });
    output.addEventListener("keydown", (event) => {
      const copying = event.metaKey || (event.ctrlKey && event.key.toLowerCase() === "c");
      if (event.target !== output || copying || ["Control", "Shift"].includes(event.key)) return;
      this.focus();
      if (!isForBrowser(event) && this.#press(event)) event.preventDefault();
    });
  }

  /**
   * Returns whether the key sent something.
   * @param {Key} pressed
   */
  #press({ key, shiftKey, altKey, ctrlKey }) {
    const held = { key, shiftKey, altKey, ctrlKey: ctrlKey || this.#controlHeld };
    const sequence = encodeKey(held, this.#emulator.applicationCursorKeys);
    if (sequence === undefined) return false;
    this.#holdControl(false);
    this.#send(sequence);
    return true;
  }

  #sendTyped() {
    const text = this.field.value.replaceAll("\n", "\r");
    this.field.value = "";
    this.field.classList.remove("terminal-composing");
    if (text === "") return;
    this.#send((this.#controlHeld && withControl(text)) || text);
    this.#holdControl(false);
  }

  /** @param {string} text */
  #paste(text) {
    if (text.length > MAX_PASTE) return this.#report("Nothing was pasted: the text is longer than 1 MiB.");
    // Without control characters, the text cannot end the bracketed paste or act as keys.
    const safe = text.replace(/\r?\n/g, "\r").replace(/[^\t\r -~\xa0-\uffff]/g, "");
    this.#send(this.#emulator.bracketedPaste ? `\x1b[200~${safe}\x1b[201~` : safe);
  }

  async #pasteFromClipboard() {
    try {
      this.#paste(await navigator.clipboard.readText());
    } catch {
      this.#report("Nothing was pasted: the browser denied access to the clipboard.");
    }
  }

  /** @param {boolean} held */
  #holdControl(held) {
    this.#controlHeld = held;
    this.#controlKey.setAttribute("aria-pressed", String(held));
  }

  /**
   * @param {string} label
   * @param {() => void} action
   */
  #screenKey(label, action) {
    const button = h("button", { type: "button" }, label);
    // Taking the focus would close the on-screen keyboard.
    button.addEventListener("mousedown", (event) => event.preventDefault());
    button.addEventListener("click", () => {
      action();
      this.focus();
    });
    return button;
  }
}
