// Modal dialogs, and the messages that report the outcome of a write.

import { byId, h, render } from "../lib/dom.js";
import { warnings, writeFailure } from "../lib/http.js";
import { refresh } from "../lib/live.js";
import { notice } from "./widgets.js";

const TOAST_MS = 5000;

/**
 * Shows a message. One with a tone stays until it is dismissed.
 * @param {string} text
 * @param {"bad" | "warn" | ""} [tone]
 */
export function toast(text, tone = "") {
  const element = notice(tone, h("span", {}, text), h("button", { "aria-label": "Dismiss", onclick: () => element.remove() }, "×"));
  byId("toasts").append(element);
  if (!tone) setTimeout(() => element.remove(), TOAST_MS);
}

/**
 * Reports a write that succeeded, with the server's warnings.
 * @param {Response} response
 * @param {string} done
 */
export function reportSuccess(response, done) {
  toast(done);
  for (const warning of warnings(response)) toast(`Warning: ${warning}`, "warn");
  refresh();
}

/**
 * Opens a dialog. If `submit` throws, the dialog stays open and shows why.
 * @param {object} options
 * @param {string} options.title
 * @param {import("../lib/dom.js").Child} options.body
 * @param {string} options.confirm Label of the button.
 * @param {boolean} [options.danger]
 * @param {(form: FormData) => unknown} options.submit
 */
export function openDialog({ title, body, confirm, danger, submit }) {
  const error = h("div");
  const button = h("button", { class: danger ? "primary danger" : "primary" }, confirm);
  const cancel = h("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    button.disabled = true;
    try {
      await submit(new FormData(form));
      dialog.close();
    } catch (cause) {
      if (dialog.open) render(error, notice("bad", writeFailure(cause)));
      else toast(writeFailure(cause), "bad");
      button.disabled = false;
    }
  };
  const form = h("form", { onsubmit }, h("h2", {}, title), body, error, h("div", { class: "toolbar end" }, cancel, button));
  const dialog = h("dialog", { "aria-label": title, onclose: () => dialog.remove() }, form);
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}
