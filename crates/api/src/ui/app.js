// Entry point: starts the shell, and shows the view that the URL names.

import { empty, loaded } from "./components/widgets.js";
import { byId, h } from "./lib/dom.js";
import { catalog, title } from "./lib/kinds.js";
import { draw, onRedraw, redraw, refresh } from "./lib/live.js";
import { currentRoute } from "./lib/route.js";
import { selectNamespace } from "./lib/session.js";
import { createView } from "./views/editor.js";
import { listView, resourcesView } from "./views/list.js";
import { objectView } from "./views/object.js";
import { overview } from "./views/overview.js";
import { startShell } from "./views/shell.js";

/** @typedef {import("./lib/route.js").Route} Route */
/** @typedef {(root: HTMLElement, route: Route, signal: AbortSignal) => void} View */

const main = byId("main");
/** Ends the current view. */
let mounted = new AbortController();
/** @type {Route | undefined} */
let previous;

/**
 * Shown until discovery knows the URL's kind, which it may never do.
 * @type {View}
 */
function notFound(root, _, signal) {
  refresh();
  draw(signal, root, () =>
    loaded(catalog, () => [h("h1", {}, "Page not found"), empty("The cluster serves nothing at this address.")]),
  );
  onRedraw(signal, () => currentRoute().kind && navigate());
}

/**
 * The document's title, and the view.
 * @param {Route} route
 * @returns {[string, View]}
 */
function choose({ page, kind, name }) {
  if (kind && name) return [name, (root, route, signal) => objectView(root, kind, route, signal)];
  if (kind) return [title(kind), (root, route, signal) => listView(root, kind, route, signal)];
  if (page === "overview") return ["Overview", overview];
  if (page === "resources") return ["All resources", resourcesView];
  return page === "create" ? ["Create", createView] : ["Dashboard", notFound];
}

function navigate() {
  mounted.abort();
  mounted = new AbortController();
  const route = currentRoute();
  if (route.page === "overview" || (route.kind?.namespaced && !route.name)) selectNamespace(route.namespace);
  const [heading, view] = choose(route);
  document.title = `${heading} · Quorate`;
  const root = h("div", { class: "view" });
  const inScope = byId("scope").contains(document.activeElement);
  main.replaceChildren(root);
  const first = !previous;
  const samePage = previous?.page === route.page;
  previous = route;
  view(root, route, mounted.signal);
  // Keyboard and screen reader users continue in the new content, or on the tab that they chose.
  const tab = samePage ? root.querySelector(".tabs [aria-current]") : null;
  if (!first && !inScope) (tab instanceof HTMLElement ? tab : main).focus({ preventScroll: true });
  if (!samePage) window.scrollTo(0, 0);
  redraw();
}

window.addEventListener("hashchange", navigate);
startShell();
navigate();
