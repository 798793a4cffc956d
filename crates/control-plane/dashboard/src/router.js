// Router: starts the shell, and shows the view that the URL names.

import { empty, loaded } from "./components/widgets.js";
import { projectView } from "./compose/project.js";
import { projectsView } from "./compose/projects.js";
import { byId, h } from "./lib/dom.js";
import { catalog, title } from "./lib/kinds.js";
import { draw, onRedraw, redraw, refresh } from "./lib/live.js";
import { currentRoute } from "./lib/route.js";
import { selectNamespace } from "./lib/session.js";
import { createView } from "./views/editor.js";
import { healthHistoryView } from "./views/health-history.js";
import { listView, resourcesView } from "./views/list.js";
import { objectView } from "./views/object.js";
import { overview } from "./views/overview.js";
import { startShell } from "./views/shell.js";

/** @typedef {import("./lib/route.js").Route} Route */
/** @typedef {(root: HTMLElement, route: Route, signal: AbortSignal) => void} View */

const main = byId("main");
/** Ends the current view. */
let mounted = new AbortController();

/**
 * Shown until discovery knows the URL's kind, which it may never do.
 * @type {View}
 */
function notFound(root, _, signal) {
  if (catalog.value) refresh();
  draw(signal, root, () =>
    loaded(catalog, () => [h("h1", {}, "Page not found"), empty("The cluster serves nothing at this address.")]),
  );
  onRedraw(signal, () => currentRoute().kind && show());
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
  if (page === "history") return ["Health history", healthHistoryView];
  if (page === "projects") return ["Compose projects", projectsView];
  if (page === "project" && name) return [name, projectView];
  if (page === "resources") return ["All resources", resourcesView];
  return page === "create" ? ["Create", createView] : ["Dashboard", notFound];
}

/** Shows the view of the current URL. */
function show() {
  mounted.abort();
  mounted = new AbortController();
  const route = currentRoute();
  // A list's namespace counts even before discovery knows its kind.
  const isList = !route.name && (route.namespace || route.kind?.namespaced);
  if (route.page === "overview" || route.page === "projects" || isList) selectNamespace(route.namespace);
  const [heading, view] = choose(route);
  document.title = `${heading} · Quorate`;
  const root = h("div", { class: "view" });
  main.replaceChildren(root);
  view(root, route, mounted.signal);
  redraw();
}

window.addEventListener("hashchange", ({ oldURL, newURL }) => {
  const samePage = oldURL.split("?")[0] === newURL.split("?")[0];
  show();
  if (!samePage) window.scrollTo(0, 0);
  // Keyboard and screen reader users continue in the new content, or on the tab that they chose.
  const tab = samePage && main.querySelector(".tabs [aria-current]");
  const picking = document.activeElement?.matches("#scope :is(select, input)");
  if (!picking) (tab instanceof HTMLElement ? tab : main).focus({ preventScroll: true });
});
startShell();
show();
