// The live list of one kind, and the index of all kinds.

import { eventTable } from "../components/events.js";
import { objectTable } from "../components/object-table.js";
import { card, loaded, muted } from "../components/widgets.js";
import { h } from "../lib/dom.js";
import { hasCode, withQuery } from "../lib/http.js";
import { catalog, pathOf, title } from "../lib/kinds.js";
import { draw, redraw, watchTable } from "../lib/live.js";
import { href } from "../lib/route.js";
import { selectedNamespace } from "../lib/session.js";
import { namespaceHint } from "./shell.js";

/**
 * @param {import("../lib/live.js").Source<import("../lib/live.js").Table>} source
 * @returns {(filter: string) => import("../lib/dom.js").Child}
 */
const eventList = (source) => (filter) => loaded(source, ({ rows }) => {
  const wanted = filter.trim().toLowerCase();
  const matches = [...rows.values()].filter(({ cells, object }) => `${object.metadata.namespace} ${cells.join(" ")}`.toLowerCase().includes(wanted));
  return eventTable(matches.map((row) => row.object), { withObject: true });
});

/**
 * @param {HTMLElement} root
 * @param {import("../lib/kinds.js").Kind} kind
 * @param {import("../lib/route.js").Route} route
 * @param {AbortSignal} signal
 */
export function listView(root, kind, { namespace, query }, signal) {
  const isEvents = kind.id === "events";
  const source = watchTable(signal, pathOf(kind, namespace), isEvents ? { includeObject: "Object" } : {});
  const content = isEvents ? eventList(source) : objectTable(kind, source, !namespace);
  const oninput = () => {
    history.replaceState(null, "", withQuery(href(kind, namespace), { filter: filter.value }));
    redraw();
  };
  const filter = h("input", { type: "search", placeholder: "Filter", "aria-label": "Filter", value: query.get("filter"), oninput });
  const [heading, body] = [h("h1"), h("div", { class: "view" })];
  root.append(h("div", { class: "heading" }, heading, filter), body);
  draw(signal, heading, () => [title(kind), " ", source.value && muted(source.value.rows.size)]);
  draw(signal, body, () => [
    kind.namespaced && !namespace && hasCode(source.error, 403) && namespaceHint(),
    h("section", { class: "card" }, content(filter.value)),
  ]);
}

/** @type {import("../router.js").View} */
export function resourcesView(root, _, signal) {
  /** @param {import("../lib/kinds.js").Kind[]} kinds */
  const groups = (kinds) => [...new Set(kinds.map(({ group }) => group))].sort().map((group) => {
    const links = kinds.filter((kind) => kind.preferred && kind.group === group).map((kind) =>
      h("li", {}, h("a", { href: href(kind, selectedNamespace()) }, title(kind))));
    return card(group || "core", h("ul", { class: "links" }, links), { half: group !== "" });
  });
  draw(signal, root, () => [h("h1", {}, "All resources"), h("div", { class: "grid" }, loaded(catalog, groups))]);
}
