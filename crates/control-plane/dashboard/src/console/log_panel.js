// The frame of a log: toolbar, lines and status line.

import { h } from "../lib/dom.js";
import { LogView } from "./log_view.js";

/**
 * @param {string} text
 * @param {boolean} checked
 * @param {(checked: boolean) => void} onChange
 */
export function checkbox(text, checked, onChange) {
  const input = h("input", { type: "checkbox" });
  input.checked = checked;
  input.addEventListener("change", () => onChange(input.checked));
  return { input, label: h("label", {}, input, text) };
}

export class LogPanel {
  status = h("span", { class: "console-status", role: "status" }, "Connecting…");
  timestamps = checkbox("Timestamps", false, (on) => this.#setClass("log-timestamps", on));
  #summary = h("span", { class: "console-status log-summary" });
  #follow = checkbox("Follow", true, (on) => this.view.follow(on));
  /** @type {LogView} */
  view = new LogView(({ following, summary }) => {
    this.#follow.input.checked = following;
    this.#summary.textContent = summary;
  });

  /**
   * @param {HTMLElement} parent
   * @param {{picker: HTMLElement, button?: HTMLElement, option?: HTMLElement}} controls The owner's.
   */
  constructor(parent, { picker, button, option }) {
    const filter = h("input", { type: "search", class: "log-filter", placeholder: "Filter", "aria-label": "Filter lines" });
    filter.addEventListener("input", () => this.view.filter(filter.value));
    const wrap = checkbox("Wrap", true, (on) => this.#setClass("log-unwrapped", !on));
    const options = h("div", { class: "log-options" }, this.#follow.label, wrap.label, this.timestamps.label, option);
    parent.replaceChildren(
      h("div", { class: "toolbar console-toolbar" }, picker, filter, button, options),
      this.view.element,
      h("div", { class: "console-footer" }, this.status, this.#summary),
    );
  }

  /**
   * @param {string} name
   * @param {boolean} on
   */
  #setClass(name, on) {
    this.view.element.classList.toggle(name, on);
    this.view.update();
  }
}
