// Parser of ECMA-48 (ANSI) escape sequences. It keeps its state between chunks, and drops control
// strings such as window titles, hyperlinks and clipboard requests.

/**
 * @typedef {object} Handler
 * @property {(text: string) => void} print
 * @property {(control: string) => void} control A C0 control character.
 * @property {(name: string) => void} escape The intermediate and final characters, such as "(B".
 * @property {(name: string, parameters: number[][]) => void} csi The private marker, intermediate
 *   and final characters, such as "?h"; each parameter with its subparameters, 0 if omitted.
 */

/** Characters of one sequence; a longer one is ignored. */
const MAX_SEQUENCE = 256;
const MAX_PARAMETER = 65535;
const PRINTABLE = /[^\x00-\x1f\x7f-\x9f]+/y;
const CSI = /^([<=>?]?)([\d:;]*)([ -/]*)$/;

export class Parser {
  #handler;
  /** @type {"ground" | "escape" | "csi" | "string"} */
  #state = "ground";
  #sequence = "";

  /** @param {Handler} handler */
  constructor(handler) {
    this.#handler = handler;
  }

  /** @param {string} text */
  write(text) {
    let index = 0;
    while (index < text.length) {
      PRINTABLE.lastIndex = index;
      const run = this.#state === "ground" ? PRINTABLE.exec(text)?.[0] : undefined;
      if (run) this.#handler.print(run);
      else this.#step(text[index]);
      index += run ? run.length : 1;
    }
  }

  /** @param {string} character */
  #step(character) {
    if (character === "\x1b") {
      this.#state = "escape";
      this.#sequence = "";
    } else if (character === "\x18" || character === "\x1a") {
      this.#state = "ground";
    } else if (this.#state === "string") {
      if (character === "\x07") this.#state = "ground";
    } else if (character < " ") {
      this.#handler.control(character);
    } else if (character > "~") {
      if (character !== "\x7f") this.#state = "ground";
    } else if (character < (this.#state === "csi" ? "@" : "0")) {
      if (this.#sequence.length < MAX_SEQUENCE) this.#sequence += character;
    } else if (this.#state === "csi") {
      this.#finishCsi(character);
    } else {
      this.#finishEscape(character);
    }
  }

  /** @param {string} final */
  #finishEscape(final) {
    if (this.#sequence === "" && "[]PX^_".includes(final)) {
      this.#state = final === "[" ? "csi" : "string";
      return;
    }
    this.#state = "ground";
    this.#handler.escape(this.#sequence + final);
  }

  /** @param {string} final */
  #finishCsi(final) {
    this.#state = "ground";
    const match = CSI.exec(this.#sequence);
    if (!match || this.#sequence.length === MAX_SEQUENCE) return;
    const [, marker, numbers, intermediates] = match;
    const parameters = numbers
      .split(";")
      .map((group) => group.split(":").map((digits) => Math.min(Number(digits), MAX_PARAMETER)));
    this.#handler.csi(marker + intermediates + final, parameters);
  }
}
