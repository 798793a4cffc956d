// The logs tab of a pod: container picker, display options and download.

import { h } from "../lib/dom.js";
import { getJson, request } from "../lib/http.js";
import { fillPicker, messageOf, podPath } from "./containers.js";
import { LogStream, logPath } from "./log_stream.js";
import { LogView } from "./log_view.js";

/** More than a node keeps of one container. */
const MAX_DOWNLOAD_BYTES = 64 << 20;
/** How long the browser has to start saving a download. */
const DOWNLOAD_URL_LIFETIME_MS = 60_000;

/**
 * @param {string} text
 * @param {boolean} checked
 * @param {(checked: boolean) => void} onChange
 */
function checkbox(text, checked, onChange) {
  const input = h("input", { type: "checkbox" });
  input.checked = checked;
  input.addEventListener("change", () => onChange(input.checked));
  return { input, label: h("label", {}, input, text) };
}

class Logs {
  #name;
  #mounted = new AbortController();
  #reading = new AbortController();
  #status = h("span", { class: "console-status", role: "status" }, "Connecting…");
  #summary = h("span", { class: "console-status log-summary" });
  #picker = h("select", { "aria-label": "Container", onchange: () => this.#read() });
  #previous = checkbox("Previous run", false, () => this.#read());
  #timestamps = checkbox("Timestamps", false, (on) => this.#setClass("log-timestamps", on));
  #follow = checkbox("Follow", true, (on) => this.#view.follow(on));
  /** @type {LogView} */
  #view = new LogView(({ following, summary }) => {
    this.#follow.input.checked = following;
    this.#summary.textContent = summary;
  });

  /**
   * @param {HTMLElement} parent
   * @param {import("./containers.js").PodName} name
   */
  constructor(parent, name) {
    this.#name = name;
    const filter = h("input", {
      type: "search",
      class: "log-filter",
      placeholder: "Filter",
      "aria-label": "Filter lines",
    });
    filter.addEventListener("input", () => this.#view.filter(filter.value));
    const wrap = checkbox("Wrap", true, (on) => this.#setClass("log-unwrapped", !on));
    const labels = [this.#follow, wrap, this.#timestamps, this.#previous].map(({ label }) => label);
    const options = h("div", { class: "log-options" }, labels);
    const download = h("button", { type: "button", onclick: () => this.#download() }, "Download");
    parent.replaceChildren(
      h("div", { class: "toolbar console-toolbar" }, this.#picker, filter, download, options),
      this.#view.element,
      h("div", { class: "console-footer" }, this.#status, this.#summary),
    );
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
    this.#view.clear();
    this.#status.textContent = "Connecting…";
    /** @type {import("./log_stream.js").Listener} */
    const listener = {
      line: (line) => signal.aborted || this.#view.addLine(line),
      event: (text) => signal.aborted || this.#view.addEvent(text),
      status: (text) => signal.aborted || (this.#status.textContent = text),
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
      timestamps: String(this.#timestamps.input.checked),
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
      if (!signal.aborted) this.#status.textContent = messageOf(error);
    }
  }

  /**
   * @param {string} name
   * @param {boolean} on
   */
  #setClass(name, on) {
    this.#view.element.classList.toggle(name, on);
    this.#view.update();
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
