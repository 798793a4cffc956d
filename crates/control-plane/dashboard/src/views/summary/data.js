// Summaries of ConfigMaps, Secrets, PVCs, and of every kind without one of its own.

import { card, empty, facts, link, muted, stack } from "../../components/widgets.js";
import { h } from "../../lib/dom.js";
import { bytes } from "../../lib/format.js";
import { redraw } from "../../lib/live.js";

/** @typedef {import("./index.js").Summary} Summary */
/** @typedef {import("../../lib/dom.js").Child} Child */

const MAX_DEPTH = 4;
const MAX_ITEMS = 50;
const SEE_YAML = "see the YAML tab";

/** @param {string} base64 */
function decode(base64) {
  const data = Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(data);
  } catch {
    return `(${bytes(data.length)} of binary data)`;
  }
}

/**
 * A value enters the page only when the viewer opens it.
 * @type {Summary}
 */
export function dataSummary() {
  /** @type {Set<string>} */
  const opened = new Set();
  return ({ kind, type, immutable, data, binaryData }) => {
    const entries = Object.entries({ ...data, ...binaryData }).map(([key, value]) => {
      const ontoggle = (/** @type {{target: HTMLDetailsElement}} */ { target }) => {
        if (target.open) opened.add(key);
        else opened.delete(key);
        redraw();
      };
      const encoded = kind === "Secret" || Object.hasOwn(binaryData ?? {}, key);
      return h("details", { class: "entry", "data-key": key, ontoggle },
        h("summary", {}, h("code", {}, key)), opened.has(key) && h("pre", { tabindex: 0 }, encoded ? decode(value) : value));
    });
    return {
      details: [["Type", type], ["Keys", entries.length], ["Immutable", immutable && "Yes"]],
      cards: card("Data", entries.length ? entries : empty("No data.")),
    };
  };
}

/** @type {Summary} */
export const claimSummary = () => ({ spec, status }) => ({
  details: [
    ["Volume", link("persistentvolumes", "", spec.volumeName)],
    ["Storage class", link("storageclasses.storage.k8s.io", "", spec.storageClassName)],
    ["Requested", spec.resources?.requests?.storage],
    ["Capacity", status?.capacity?.storage],
    ["Access modes", spec.accessModes?.join(", ")],
  ],
});

/**
 * Any JSON value as nested lists.
 * @param {unknown} value
 * @param {number} depth
 * @returns {Child}
 */
function tree(value, depth) {
  if (value === null || typeof value !== "object") return String(value);
  if (depth > MAX_DEPTH) return muted(SEE_YAML);
  const entries = Object.entries(value);
  /** @type {[string, Child][]} */
  const shown = entries.slice(0, MAX_ITEMS).map(([key, item]) => [key, tree(item, depth + 1)]);
  if (entries.length > MAX_ITEMS) shown.push(["…", muted(`${entries.length - MAX_ITEMS} more; ${SEE_YAML}`)]);
  if (!shown.length) return muted("empty");
  return Array.isArray(value) ? stack(shown.map(([, item]) => item)) : facts(shown);
}

/**
 * Scalar fields become details, and each of the others a card.
 * @type {Summary}
 */
export const genericSummary = () => (object) => {
  const fields = Object.entries(object).filter(([key]) => !["apiVersion", "kind", "metadata"].includes(key));
  const isScalar = (/** @type {unknown} */ value) => value === null || typeof value !== "object";
  const label = (/** @type {string} */ key) => key.charAt(0).toUpperCase() + key.slice(1);
  const cards = fields.filter(([, value]) => !isScalar(value)).map(([key, value]) => {
    const hasCard = (/** @type {string} */ field) => key === "status" && field === "conditions";
    const rest = Array.isArray(value) ? value : Object.fromEntries(Object.entries(value).filter(([field]) => !hasCard(field)));
    return Object.keys(rest).length > 0 && card(label(key), h("div", { class: "tree" }, tree(rest, 0)));
  });
  return { details: fields.filter(([, value]) => isScalar(value)).map(([key, value]) => [label(key), String(value ?? "")]), cards };
};
