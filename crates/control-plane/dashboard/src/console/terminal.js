// The terminal tab of a pod: a shell in one of its containers.

import { h } from "../lib/dom.js";
import { getJson } from "../lib/http.js";
import { containersOf, fillPicker, messageOf, podPath } from "./containers.js";
import { Emulator } from "./emulator.js";
import { ExecSession } from "./exec.js";
import { TerminalInput } from "./terminal_input.js";
import { TerminalView } from "./terminal_view.js";

/** Pixels; less of the window is covered by a scroll bar or a toolbar. */
const MIN_KEYBOARD_HEIGHT = 120;

class Terminal {
  #path;
  /** @type {ExecSession | undefined} */
  #session;
  #attempt = new AbortController();
  #picker = h("select", { "aria-label": "Container", onchange: () => this.connect() });
  #status = h("span", { class: "console-status", role: "status" });
  #reconnect = h("button", { type: "button", hidden: true, onclick: () => this.connect() }, "Reconnect");
  #emulator = new Emulator((text) => this.#session?.write(text));
  #input = new TerminalInput(
    this.#emulator,
    (text) => {
      this.#session?.write(text);
      this.#view.scrollToBottom();
    },
    (problem) => (this.#status.textContent = problem),
  );
  /** @type {TerminalView} */
  #view = new TerminalView(this.#emulator, this.#input.field, () => this.#sendSize());

  /**
   * @param {HTMLElement} parent
   * @param {string} path
   */
  constructor(parent, path) {
    this.#path = path;
    this.#input.captureFrom(this.#view.element);
    const toolbar = h("div", { class: "toolbar console-toolbar" }, this.#picker, this.#reconnect, this.#status);
    parent.replaceChildren(toolbar, this.#view.element, this.#input.screenKeys);
  }

  /** Starts a new shell. A lost one is not replaced unasked: what is typed next was meant for it. */
  async connect() {
    this.#disconnect();
    const { signal } = (this.#attempt = new AbortController());
    this.#status.textContent = "Connecting…";
    this.#reconnect.hidden = true;
    try {
      const pod = await getJson(this.#path, { signal });
      if (signal.aborted) return;
      if (!this.#picker.value) fillPicker(this.#picker, pod);
      const name = this.#picker.value;
      const running = containersOf(pod).some((one) => one.name === name && one.status?.state?.running);
      if (!running) return this.#closed(`Container ${name} is not running.`);
      this.#session = new ExecSession(this.#path, name, {
        opened: () => this.#opened(),
        output: (text) => this.#write(text),
        closed: (reason) => this.#closed(reason),
      });
    } catch (error) {
      if (!signal.aborted) this.#closed(messageOf(error));
    }
  }

  dispose() {
    this.#disconnect();
    this.#view.dispose();
  }

  #disconnect() {
    this.#attempt.abort();
    this.#session?.close();
    this.#session = undefined;
  }

  #opened() {
    this.#status.textContent = "Connected";
    this.#emulator.resetModes();
    // CAN cancels a sequence that the last shell left unfinished.
    this.#write(this.#emulator.screen.x > 0 ? "\x18\r\n" : "\x18");
    this.#sendSize();
    this.#input.focus();
  }

  /** @param {string} reason */
  #closed(reason) {
    this.#status.textContent = reason;
    this.#reconnect.hidden = false;
    this.#write("\x1b[?25l");
  }

  /** @param {string} text */
  #write(text) {
    this.#emulator.write(text);
    this.#view.update();
  }

  #sendSize() {
    const { columns, rows } = this.#emulator.screen;
    this.#session?.resize(columns, rows.length);
  }
}

/**
 * An on-screen keyboard covers the page without resizing it. Keeps the terminal and its keys above.
 * @param {HTMLElement} element
 * @param {VisualViewport} viewport
 */
function avoidKeyboard(element, viewport) {
  const covered = window.innerHeight - viewport.height * viewport.scale > MIN_KEYBOARD_HEIGHT;
  element.style.maxHeight = covered ? `${viewport.height * viewport.scale}px` : "";
  element.style.minHeight = covered ? "0" : "";
  if (covered && viewport.scale === 1) element.scrollIntoView({ block: "end" });
}

/**
 * Opens a shell in a pod.
 * @param {HTMLElement} element
 * @param {import("./containers.js").PodName} name
 * @returns {() => void} Ends it.
 */
export function mountTerminal(element, name) {
  const terminal = new Terminal(element, podPath(name));
  terminal.connect();
  const viewport = window.visualViewport;
  const onResize = () => viewport && avoidKeyboard(element, viewport);
  viewport?.addEventListener("resize", onResize);
  return () => {
    viewport?.removeEventListener("resize", onResize);
    terminal.dispose();
  };
}
