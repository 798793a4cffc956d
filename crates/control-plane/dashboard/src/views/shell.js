// What surrounds every view: the masters, the namespace picker, the navigation and signing in.

import { openDialog } from "../components/dialogs.js";
import { muted, notice } from "../components/widgets.js";
import { byId, h } from "../lib/dom.js";
import { duration, elapsed } from "../lib/format.js";
import { ApiError, UNAUTHORIZED, hasCode, token } from "../lib/http.js";
import { SECTIONS, catalog, isCustom, kindById, title } from "../lib/kinds.js";
import { draw, onRedraw, redraw } from "../lib/live.js";
import { currentRoute, href, pageHref } from "../lib/route.js";
import { homeNamespace, namespaces, selectNamespace, selectedNamespace, viewer } from "../lib/session.js";
import { FAILOVER_MS, ageOf, currentVerdict, findings, isObserved, lastVerdict, role, tolerance } from "../lib/verdict.js";

/** What the namespace picker shows. */
let picker = { value: "", generation: 0 };

function quorum() {
  if (!lastVerdict.value) return null;
  const masters = lastVerdict.value.masters.map((master) => {
    const { text, tone, detail } = role(master.name);
    return h("li", { class: `master ${tone}`, title: `${master.name}: ${detail || text}` },
      master.name, h("span", { class: tone === "good" ? "sr-only" : "role" }, ` ${text}`));
  });
  return [h("ul", { "aria-label": "Masters" }, masters), h("span", { class: "muted", role: "status" }, tolerance().text)];
}

/** Why there is no current verdict; nothing while a request may still bring one. */
function missingVerdict() {
  const { value, error } = lastVerdict;
  if (hasCode(error, 401) || (!error && (!value || elapsed(value.receivedAt) > FAILOVER_MS))) return null;
  let reason = error ? "no master is reachable" : "the verdict is out of date";
  if (error instanceof ApiError && error.code !== 502) reason = `the master gives no verdict (${error.message})`;
  const age = value && h("span", { "aria-hidden": "true" }, ` (${duration(ageOf(value))} old)`);
  return notice("bad", `Health is unknown: ${reason}. Retrying`, value && ["; this is the last known state", age], ".");
}

function banner() {
  const health = currentVerdict()?.health;
  if (!health) return missingVerdict();
  if (health === "unavailable") return notice("bad", "No quorum: writes are unavailable, and this page may be out of date.");
  if (health === "healthy" || currentRoute().page === "overview") return null;
  const decisive = findings().filter(({ section, severity }) => section === "cluster" && ["critical", "unknown"].includes(severity));
  const codes = [...new Set(decisive.map(({ code }) => code))].join(", ");
  return notice("warn", `The cluster's health is ${health}: `, h("a", { href: pageHref("overview", selectedNamespace()) }, codes));
}

/**
 * Shows the current list, or the list of the current object, in another namespace.
 * @param {string} namespace
 */
function switchNamespace(namespace) {
  const { kind, page } = currentRoute();
  selectNamespace(namespace);
  if (kind?.namespaced) location.hash = href(kind, namespace);
  else if (page === "overview") location.hash = pageHref(page, namespace);
  else if (page === "projects" || page === "project") location.hash = pageHref("projects", namespace);
  redraw();
}

/** A list of the namespaces, or a text field for a viewer who may not list them. */
function namespacePicker() {
  const selected = selectedNamespace();
  const onchange = (/** @type {{target: HTMLInputElement}} */ { target }) => {
    if (!target.reportValidity()) return;
    picker.value = target.value;
    switchNamespace(target.value);
  };
  // A control that the viewer has used ignores its attributes, so it is replaced when the selection
  // changes elsewhere, as with the browser's Back button.
  if (selected !== picker.value) picker = { value: selected, generation: picker.generation + 1 };
  const common = { "aria-label": "Namespace", "data-key": picker.generation, onchange };
  if (hasCode(namespaces.error, 403)) {
    return h("input", { ...common, value: selected, placeholder: "Namespace", pattern: "[a-z0-9\\-]*", autocapitalize: "none" });
  }
  const names = new Set(["", ...(namespaces.value ?? []).map(({ metadata }) => metadata.name), selected]);
  return h("select", common, [...names].map((name) =>
    h("option", { value: name, selected: name === selected, "data-key": name }, name || "All namespaces")));
}

function navigation() {
  const route = currentRoute();
  const namespace = selectedNamespace();
  /** @type {(url: string, text: string, current: boolean) => HTMLElement} */
  const item = (url, text, current) => h("a", { href: url, "aria-current": current && "page", "data-key": text }, text);
  const kindItem = (/** @type {import("../lib/kinds.js").Kind | undefined} */ kind) =>
    kind && item(href(kind, namespace), title(kind), kind.id === route.kind?.id);
  const custom = (catalog.value ?? []).filter((kind) => kind.preferred && isCustom(kind));
  const groups = [...new Set(custom.map(({ group }) => group))].sort().map((group) =>
    h("details", { open: group === route.kind?.group, "data-key": group },
      h("summary", {}, group), custom.filter((kind) => kind.group === group).map(kindItem)));
  return [
    item(pageHref("overview", namespace), "Overview", route.page === "overview"),
    item(pageHref("history"), "Health history", route.page === "history"),
    item(pageHref("projects", namespace), "Compose projects", route.page === "projects" || route.page === "project"),
    catalog.value && Object.entries(SECTIONS).map(([heading, ids]) => [h("h2", {}, heading), ids.map(kindById).map(kindItem)]),
    item(pageHref("resources"), "All resources", route.page === "resources"),
    groups.length > 0 && [h("h2", {}, "Custom resources"), groups],
    h("footer", {}, muted(viewer.value), token() && h("button", { onclick: () => useToken(null) }, "Sign out"),
      !token() && hasCode(viewer.error, 401) && h("button", { onclick: signIn }, "Sign in")),
  ];
}

/** @param {string | null} value */
function useToken(value) {
  sessionStorage.clear();
  if (value) sessionStorage.setItem("token", value);
  location.reload();
}

function signIn() {
  openDialog({
    title: "Sign in",
    body: [
      token() && notice("bad", "The token was not accepted. It may have expired."),
      h("p", {}, "Enter a bearer token, for example from ", h("code", {}, "kubectl create token NAME"),
        ". It is kept until this tab is closed."),
      h("label", {}, "Token", h("input", { name: "token", type: "password", autocomplete: "off", required: true, pattern: "\\s*[!-~]+\\s*" })),
    ],
    confirm: "Sign in",
    submit: (form) => useToken(String(form.get("token")).trim()),
  });
}

/** Tells a viewer who is confined to namespaces how to see anything. */
export function namespaceHint() {
  const home = homeNamespace();
  return notice("", "You cannot read all namespaces at once. Choose one at the top of the page. ",
    home && h("button", { onclick: () => switchNamespace(home) }, `Show ${home}`));
}

export function startShell() {
  const forever = new AbortController().signal;
  onRedraw(forever, () => document.documentElement.classList.toggle("has-verdict", isObserved()));
  draw(forever, byId("quorum"), quorum);
  draw(forever, byId("banner"), banner);
  draw(forever, byId("nav"), navigation);
  draw(forever, byId("scope"), () => [namespacePicker(), h("a", { class: "button primary", href: pageHref("create") }, "Create")]);
  window.addEventListener(UNAUTHORIZED, signIn, { once: true });

  const menu = byId("menu");
  const showMenu = (/** @type {boolean} */ open) => menu.setAttribute("aria-expanded", String(open));
  menu.onclick = () => showMenu(menu.ariaExpanded !== "true");
  byId("nav").addEventListener("click", ({ target }) => target instanceof HTMLAnchorElement && showMenu(false));
  window.addEventListener("hashchange", () => showMenu(false));
  window.addEventListener("keydown", ({ key }) => key === "Escape" && showMenu(false));
  byId("skip").onclick = () => byId("main").focus();
}
