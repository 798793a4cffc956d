// Tables of Events, newest first.

import { h } from "../lib/dom.js";
import { withQuery } from "../lib/http.js";
import { collection } from "../lib/kinds.js";
import { pollList } from "../lib/live.js";
import { ago, badge, empty, link, muted, referenceLink, table } from "./widgets.js";

/** @typedef {import("../lib/kinds.js").KubeObject} KubeObject */

const MAX_ROWS = 500;

/**
 * @param {KubeObject} event
 * @returns {string}
 */
export const lastSeen = (event) => event.series?.lastObservedTime ?? event.lastTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp;

/**
 * The path of the events about one object. Those of a cluster-scoped object can be in any namespace.
 * @param {string} kind
 * @param {import("../lib/kinds.js").Metadata} metadata
 */
export function eventsPath(kind, { namespace, name, uid }) {
  // As in Kubernetes, an event about a node need not carry the node's UID.
  const fieldSelector = kind === "Node" ? `involvedObject.kind=Node,involvedObject.name=${name}` : `involvedObject.uid=${uid}`;
  return withQuery(collection("api/v1", "events", namespace), { fieldSelector });
}

/**
 * @param {AbortSignal} signal
 * @param {string} kind
 * @param {import("../lib/kinds.js").Metadata} metadata
 */
export const eventsOf = (signal, kind, metadata) => pollList(signal, 3000, eventsPath(kind, metadata));

/**
 * @param {KubeObject[]} events
 * @param {{withObject?: boolean, limit?: number}} [options]
 */
export function eventTable(events, { withObject = false, limit = MAX_ROWS } = {}) {
  if (!events.length) return empty("No recent events.");
  const newest = [...events].reverse().sort((a, b) => Date.parse(lastSeen(b)) - Date.parse(lastSeen(a)));
  const rows = newest.slice(0, limit).map((event) => {
    const { namespace, name, uid } = event.metadata;
    const count = event.series?.count ?? event.count ?? 1;
    const warning = event.type === "Warning";
    const cells = [
      link("events", namespace, name, [
        warning && h("span", { class: "sr-only" }, "Warning: "),
        badge({ text: event.reason || event.type || "Event", tone: warning ? "warn" : "neutral" }),
      ]),
      ...(withObject ? [[event.involvedObject.namespace && muted(`${namespace} `), referenceLink(event.involvedObject)]] : []),
      h("span", { class: "prose" }, event.message),
      [ago(lastSeen(event)), count > 1 && muted(` (${count} times)`)],
    ];
    return { key: uid, cells };
  });
  return [
    table(["Reason", ...(withObject ? ["Object"] : []), "Message", "Last seen"], rows),
    events.length > limit && empty(`The newest ${limit} of ${events.length} are shown.`),
  ];
}
