// The parts of a finding.

import { h } from "../lib/dom.js";
import { catalog, isCustom } from "../lib/kinds.js";
import { findingTone } from "../lib/verdict.js";
import { link } from "./widgets.js";

/** @typedef {import("../lib/verdict.js").Finding} Finding */

/** @param {Finding} finding */
export const codeBadge = (finding) => h("span", { class: `badge finding-code ${findingTone(finding)}`, title: finding.severity }, finding.code);

/**
 * A cause or a remedy, with what is between backticks as code.
 * @param {string} text
 */
export const sentence = (text) => text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? h("code", {}, part) : part));

/**
 * A subject has no API group, and a custom resource may have the same kind, even `Cluster`.
 * @param {import("../lib/verdict.js").Subject} subject
 * @param {string} [text]
 */
export function subjectLink({ kind, namespace, name }, text = name || kind) {
  const known = catalog.value?.find((one) => one.kind === kind && one.preferred && (!isCustom(one) || one.group === "quorate.dev"));
  return link(known, namespace, name, text);
}
