// The logs tab of a pod: container picker, display options and download.

import { h } from "../lib/dom.js";
import { getJson, request } from "../lib/http.js";
import { fillPicker, messageOf, podPath } from "./containers.js";
import { LogPanel, checkbox } from "./log_panel.js";
import { LogStream, logPath } from "./log_stream.js";

/** More than a node keeps of one container. */
const MAX_DOWNLOAD_BYTES = 64 << 20;
/** How long the browser has to start saving a download. */
const DOWNLOAD_URL_LIFETIME_MS = 60_000;

class Logs {
  #name;
  #mounted = new AbortController();
  #reading = new AbortController();
  #picker = h("select", { "aria-label": "Container", onchange: () => this.#read() });
  #previous = checkbox("Previous run", false, () => this.#read());
  #panel;

  /**
   * @param {HTMLElement} parent
   * @param {import("./containers.js").PodName} name
   */
  constructor(parent, name) {
    this.#name = name;
    const button = h("button", { type: "button", onclick: () => this.#download() }, "Download");
    this.#panel = new LogPanel(parent, { picker: this.#picker, button, option: this.#previous.label });
  }

  async start() {
    const { signal } = this.#mounted;
    await this.#reportErrors(signal, async () => {
      fillPicker(this.#picker, await getJson(podPath(this.#name), { signal }));
      this.#read();
    });
  }

  dispose() {
    this.#mounted.abort();
  }

  async #read() {
    this.#reading.abort();
    this.#reading = new AbortController();
    const signal = AbortSignal.any([this.#mounted.signal, this.#reading.signal]);
    this.#panel.view.clear();
    this.#panel.status.textContent = "Connecting…";
    /** @type {import("./log_stream.js").Listener} */
    const listener = {
      line: (line) => signal.aborted || this.#panel.view.addLine(line),
      event: (text) => signal.aborted || this.#panel.view.addEvent(text),
      status: (text) => signal.aborted || (this.#panel.status.textContent = text),
    };
    const stream = new LogStream(podPath(this.#name), this.#picker.value, listener, signal);
    await this.#reportErrors(signal, () => (this.#previous.input.checked ? stream.showPrevious() : stream.follow()));
  }

  /** Saves all that the node has of the selected run, not only what is shown. */
  async #download() {
    const { signal } = this.#mounted;
    const container = this.#picker.value;
    const previous = this.#previous.input.checked;
    const path = logPath(podPath(this.#name), {
      container,
      previous: String(previous),
      timestamps: String(this.#panel.timestamps.input.checked),
      limitBytes: String(MAX_DOWNLOAD_BYTES),
    });
    await this.#reportErrors(signal, async () => {
      const response = await request(path, { signal, headers: { Accept: "*/*" } });
      const href = URL.createObjectURL(await response.blob());
      h("a", { href, download: `${this.#name.pod}-${container}${previous ? "-previous" : ""}.log` }).click();
      setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_URL_LIFETIME_MS);
    });
  }

  /**
   * @param {AbortSignal} signal
   * @param {() => Promise<void>} work
   */
  async #reportErrors(signal, work) {
    try {
      await work();
    } catch (error) {
      if (!signal.aborted) this.#panel.status.textContent = messageOf(error);
    }
  }
}

/**
 * Shows the logs of a pod.
 * @param {HTMLElement} element
 * @param {import("./containers.js").PodName} name
 * @returns {() => void} Stops following them.
 */
export function mountLogs(element, name) {
  const logs = new Logs(element, name);
  logs.start();
  return () => logs.dispose();
}
