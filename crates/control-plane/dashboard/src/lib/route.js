// URLs. The fragment is a page's name (`#overview`, `#projects/NAMESPACE/NAME`), or the API path
// of what is shown (`#apis/apps/v1/namespaces/shop/deployments/web?tab=history`).

import { withQuery } from "./http.js";
import { catalog, pathOf } from "./kinds.js";

/**
 * @typedef {object} Route
 * @property {string} page The fragment without its query.
 * @property {import("./kinds.js").Kind} [kind]
 * @property {string} namespace Empty for all namespaces.
 * @property {string} name Empty for a list.
 * @property {URLSearchParams} query
 */

/**
 * Decodes a path segment. Dot segments would make the request address another object.
 * @param {string} segment
 */
function decode(segment) {
  const text = decodeURIComponent(segment);
  if (text === "." || text === "..") throw new URIError(`${text} is not a valid name`);
  return text;
}

/**
 * The route of the current URL. It has no `kind` unless it is a valid path of a known kind.
 * @returns {Route}
 */
export function currentRoute() {
  const [, path, search] = /^#?([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  const query = new URLSearchParams(search);
  const route = { page: path || "overview", namespace: "", name: "", query };
  const match = /^(api\/[^/]+|apis\/[^/]+\/[^/]+)(?:\/namespaces\/([^/]+))?\/([^/]+)(?:\/([^/]+))?$/.exec(route.page);
  const project = /^projects\/([^/]+)\/([\w.-]+)$/.exec(route.page);
  try {
    if (project) return { ...route, page: "project", namespace: decode(project[1]), name: project[2] };
    if (!match) return { ...route, namespace: decode(encodeURIComponent(query.get("namespace") ?? "")) };
    const [, api, namespace = "", plural, name = ""] = match;
    const kind = catalog.value?.find((one) => one.api === api && one.plural === plural);
    return { ...route, kind, namespace: decode(namespace), name: decode(name) };
  } catch {
    return route;
  }
}

/**
 * URL of a list or an object.
 * @param {import("./kinds.js").Kind} kind
 * @param {string} [namespace]
 * @param {string} [name]
 * @param {string} [tab]
 */
export const href = (kind, namespace, name, tab) => `#${withQuery(pathOf(kind, namespace, name), { tab })}`;

/**
 * URL of a page that is no API path.
 * @param {"overview" | "history" | "projects" | "resources" | "create"} page
 * @param {string} [namespace]
 */
export const pageHref = (page, namespace) => `#${withQuery(page, { namespace })}`;

/**
 * URL of a Compose project's page.
 * @param {string} namespace
 * @param {string} name
 * @param {string} [tab]
 */
export const projectHref = (namespace, name, tab) => `#${withQuery(`projects/${namespace}/${name}`, { tab })}`;
