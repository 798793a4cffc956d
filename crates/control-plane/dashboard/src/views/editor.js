// YAML: viewing and editing an object, and creating new ones.

import { reportSuccess } from "../components/dialogs.js";
import { card, loaded, muted, notice } from "../components/widgets.js";
import { h } from "../lib/dom.js";
import { ApiError, hasCode, read, write, writeFailure } from "../lib/http.js";
import { kindOf, pathOf } from "../lib/kinds.js";
import { draw, poll, redraw, refresh } from "../lib/live.js";
import { documents, identify, withoutManagedFields } from "../lib/manifest.js";
import { href } from "../lib/route.js";
import { latest } from "../lib/verdict.js";
import { selectedNamespace } from "../lib/session.js";
import { NOT_ALLOWED, actionButton } from "./actions.js";

const YAML = "application/yaml";
const EXAMPLE = `apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: quorate-demo-web:1
`;

/**
 * Returns the function that renders a form with a text area. If `submit` throws, the text stays.
 * @param {object} options
 * @param {string} options.text
 * @param {string} options.confirm
 * @param {(area: HTMLTextAreaElement) => Promise<void>} options.submit
 * @param {() => void} [options.cancel]
 */
function editor({ text, confirm, submit, cancel }) {
  let [busy, error] = [false, ""];
  const onsubmit = async (/** @type {SubmitEvent & {target: HTMLFormElement}} */ event) => {
    event.preventDefault();
    const area = event.target.querySelector("textarea");
    if (busy || !area) return;
    [busy, error] = [true, ""];
    await submit(area).catch((cause) => (error = writeFailure(cause)));
    busy = false;
    redraw();
  };
  return () => h("form", { class: "editor", onsubmit },
    h("textarea", { "aria-label": "YAML", spellcheck: "false", autocapitalize: "none", wrap: "off" }, text),
    error && notice("bad", error),
    h("div", { class: "toolbar end", "data-key": "buttons" },
      cancel && h("button", { type: "button", onclick: cancel }, "Cancel"),
      h("button", { class: "primary", disabled: busy }, confirm)));
}

/** @type {import("./object.js").Tab} */
export function yamlTab(body, { path, may, object }, signal) {
  const yaml = poll(signal, 2000, async () => withoutManagedFields(await read(latest(path), { signal, accept: YAML })));
  /** @type {(() => HTMLElement) | undefined} */
  let form;
  const close = () => {
    form = undefined;
    redraw();
  };
  /** @param {HTMLTextAreaElement} area */
  const submit = async ({ value }) => {
    try {
      // The text carries its resourceVersion, so a concurrent change is never overwritten.
      reportSuccess(await write("PUT", path, value, YAML), `Saved ${object().metadata.name}.`);
      close();
    } catch (error) {
      if (!hasCode(error, 409)) throw error;
      throw new ApiError(409, `Not saved: ${writeFailure(error)}. Copy your changes, cancel, and edit again.`);
    }
  };
  const edit = () => {
    form = editor({ text: yaml.value ?? "", confirm: "Save", submit, cancel: close });
    redraw();
  };
  draw(signal, body, () => form
    ? card("YAML", form())
    : card("YAML", loaded(yaml, (text) => h("pre", { tabindex: 0 }, text)), {
      aside: yaml.value && actionButton("Edit", !may.update() && NOT_ALLOWED, edit),
    }));
}

/**
 * Creates one object, and returns its page's URL.
 * @param {string} text
 */
async function create(text) {
  const { apiVersion, kind: name, namespace } = identify(text);
  if (!apiVersion || !name) throw new ApiError(400, "Each document needs apiVersion and kind, on lines of their own.");
  const kind = kindOf(apiVersion, name);
  if (!kind) {
    refresh();
    throw new ApiError(404, `${apiVersion} has no kind ${name}. If its CRD is new, try again.`);
  }
  const response = await write("POST", pathOf(kind, namespace || selectedNamespace() || "default"), text, YAML);
  const { metadata } = await response.json();
  reportSuccess(response, `Created ${name} ${metadata.name}.`);
  return href(kind, metadata.namespace, metadata.name);
}

/** @type {import("../router.js").View} */
export function createView(root, _, signal) {
  /** @param {HTMLTextAreaElement} area */
  const submit = async (area) => {
    const pending = documents(area.value);
    if (!pending.length) throw new ApiError(400, "Enter at least one document.");
    let first = "";
    while (pending.length) {
      const url = await create(pending[0]);
      first ||= url;
      pending.shift();
      // If a later document fails, only what is still to be created remains.
      area.value = pending.join("---").replace(/^\n/, "");
    }
    if (!signal.aborted) location.hash = first;
  };
  const form = editor({ text: EXAMPLE, confirm: "Create", submit });
  draw(signal, root, () => [
    h("h1", {}, "Create objects"),
    card("Manifests", form(), { aside: muted(`in ${selectedNamespace() || "default"}, unless they name a namespace`) }),
  ]);
}
