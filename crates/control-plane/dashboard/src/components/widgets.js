// Small presentational pieces that all views share.

import { h } from "../lib/dom.js";
import { duration, elapsed } from "../lib/format.js";
import { ApiError, hasCode, isTransient } from "../lib/http.js";
import { kindById, kindOf } from "../lib/kinds.js";
import { href } from "../lib/route.js";

/** @typedef {import("../lib/dom.js").Child} Child */

/** @param {import("../lib/health.js").Health | undefined} health */
export const badge = (health) => health && h("span", { class: `badge ${health.tone}` }, health.text);

/** @param {...Child} text */
export const muted = (...text) => h("span", { class: "muted" }, text);

/** @param {...Child} text */
export const empty = (...text) => h("p", { class: "empty" }, text);

/**
 * @param {"bad" | "warn" | ""} tone
 * @param {...Child} content
 */
export const notice = (tone, ...content) => h("div", { class: `notice ${tone}`, role: tone === "bad" ? "alert" : null }, content);

/**
 * @param {string} heading
 * @param {Child} content
 * @param {{half?: boolean, aside?: Child}} [options] `half`: shares its row on a wide screen.
 */
export function card(heading, content, { half, aside } = {}) {
  const attributes = { class: half ? "card half" : "card", "aria-label": heading, "data-key": heading };
  return h("section", attributes, h("header", {}, h("h2", {}, heading), aside), content);
}

/**
 * How long ago something happened, with the exact time as a tooltip.
 * @param {string | number | undefined} time
 * @param {string} [suffix]
 */
export function ago(time, suffix = " ago") {
  const date = new Date(time ?? NaN);
  if (Number.isNaN(date.getTime())) return "";
  return h("time", { datetime: date.toISOString(), title: date.toString() }, duration(elapsed(date.getTime())) + suffix);
}

/**
 * Terms and their values; those without a value are left out.
 * @param {[string, Child][]} entries
 */
export function facts(entries) {
  const shown = entries.filter(([, value]) => (Array.isArray(value) ? value.length : value || value === 0));
  return h("dl", { class: "facts" }, shown.map(([term, value]) => [h("dt", {}, term), h("dd", {}, value)]));
}

/** @param {string[]} texts */
export const chips = (texts) => texts.map((text) => h("code", { class: "chip" }, text));

/** @param {Child[]} items */
export const stack = (items) => items.map((item) => h("div", {}, item));

/**
 * @param {Child[]} items
 * @param {string} separator
 */
export const separated = (items, separator) => items.map((item, at) => [at > 0 && separator, item]);

/**
 * The top of an object's or a project's page.
 * @param {Child} crumbs
 * @param {string} name
 * @param {import("../lib/health.js").Health | undefined} state
 * @param {Child} [actions]
 */
export const pageHeading = (crumbs, name, state, actions) =>
  h("div", { class: "heading" },
    h("div", {}, h("p", { class: "crumbs" }, crumbs), h("div", { class: "toolbar" }, h("h1", {}, name), badge(state))),
    actions && h("div", { class: "toolbar" }, actions));

/**
 * @param {[id: string, label: string, ...rest: unknown[]][]} tabs
 * @param {string} current
 * @param {(id: string) => string} url
 */
export const tabBar = (tabs, current, url) =>
  h("nav", { class: "tabs", "aria-label": "Views of this object" }, tabs.map(([id, label]) =>
    h("a", { href: url(id), "aria-current": id === current && "page" }, label)));

/**
 * A table. On a narrow screen each row becomes a block, with the headings as labels.
 * @param {(string | {label: string, header: HTMLElement})[]} columns
 * @param {{key?: string, cells: Child[]}[]} rows
 */
export function table(columns, rows) {
  const labels = columns.map((column) => (typeof column === "string" ? column : column.label));
  const head = columns.map((column) => (typeof column === "string" ? h("th", { scope: "col" }, column) : column.header));
  const body = rows.map(({ key, cells }) =>
    h("tr", { "data-key": key }, cells.map((cell, at) => h("td", { "data-label": labels[at] }, cell))),
  );
  return h("div", { class: "scroll" }, h("table", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, body)));
}

/**
 * A link to an object, or its name if the kind is not served.
 * @param {string | import("../lib/kinds.js").Kind | undefined} kind A kind or its ID.
 * @param {string | undefined} namespace
 * @param {string | undefined} name
 * @param {Child} [text]
 */
export function link(kind, namespace, name, text = name) {
  const known = typeof kind === "string" ? kindById(kind) : kind;
  return known && name ? h("a", { href: href(known, namespace, name) }, text) : text;
}

/**
 * A link to an application.
 * @param {string} url Its scheme must be http or https.
 * @param {string} [text]
 */
export const externalLink = (url, text = url) => h("a", { href: url, target: "_blank", rel: "noreferrer" }, text);

/**
 * A link to an owner, or to the subject of an event.
 * @param {{apiVersion?: string, kind: string, name: string, namespace?: string}} reference
 * @param {string} [namespace] Used if the reference has none.
 */
export const referenceLink = ({ apiVersion, kind, name, namespace: own }, namespace) =>
  link(kindOf(apiVersion || "v1", kind), own ?? namespace, name, `${kind}/${name}`);

/**
 * Why something cannot be shown.
 * @param {unknown} error
 */
export function failure(error) {
  if (hasCode(error, 401)) return empty("Sign in to see this.");
  const message = error instanceof ApiError ? error.message : "no master is reachable";
  if (hasCode(error, 403)) {
    return h("div", { class: "empty" }, h("strong", {}, "You do not have permission to see this."), h("p", {}, message));
  }
  return isTransient(error) ? notice("warn", `Retrying: ${message}`) : notice("bad", message);
}

/**
 * The content for a source's value, or why there is none. The last value stays during an outage.
 * @template T
 * @param {import("../lib/live.js").Source<T>} source
 * @param {(value: T) => Child} content
 * @returns {Child}
 */
export function loaded({ value, error }, content) {
  if (error && (value === undefined || !isTransient(error))) return failure(error);
  return value === undefined ? empty("Loading…") : content(value);
}
