// A sortable table of objects with the server's columns, which are those of `kubectl get`.

import { h } from "../lib/dom.js";
import { toneOf } from "../lib/health.js";
import { kindById, title } from "../lib/kinds.js";
import { redraw, rowKey } from "../lib/live.js";
import { ago, badge, card, empty, link, loaded, muted, table } from "./widgets.js";

/** @typedef {import("../lib/live.js").Row} Row */
/** @typedef {import("../lib/kinds.js").Kind} Kind */
/** @typedef {{name: string, text: (row: Row) => string}} Column */

const PAGE_ROWS = 200;
const collator = new Intl.Collator("en", { numeric: true });

/**
 * @param {Kind} kind
 * @param {import("../lib/live.js").Table} data
 * @param {boolean} withNamespace
 * @returns {Column[]}
 */
function columnsOf(kind, data, withNamespace) {
  /** @type {Column[]} */
  const columns = data.columns.flatMap(({ name, priority }, at) =>
    priority && name !== "Node" ? [] : { name, text: (/** @type {Row} */ row) => String(row.cells[at] ?? "") },
  );
  if (!columns.some(({ name }) => name === "Name")) columns.unshift({ name: "Name", text: (row) => row.object.metadata.name });
  if (withNamespace && kind.namespaced) {
    columns.splice(1, 0, { name: "Namespace", text: (row) => row.object.metadata.namespace ?? "" });
  }
  return columns;
}

/**
 * @param {Kind} kind
 * @param {Column} column
 * @param {Row} row
 */
function cell(kind, column, row) {
  const { namespace, name, creationTimestamp } = row.object.metadata;
  const text = column.text(row);
  if (column.name === "Age") return ago(creationTimestamp, "");
  if (text === "<none>" || text === "") return muted("–");
  if (column.name === "Name") return link(kind, namespace, name);
  if (column.name === "Node" && kind.id === "pods") return link("nodes", "", text);
  if (column.name === "Status") return badge({ text, tone: toneOf(text) });
  return text;
}

/**
 * Returns the function that renders the table. It keeps the sort order and the number of rows shown.
 * @param {Kind} kind
 * @param {import("../lib/live.js").Source<import("../lib/live.js").Table>} source
 * @param {boolean} withNamespace
 * @returns {(filter?: string) => import("../lib/dom.js").Child}
 */
export function objectTable(kind, source, withNamespace) {
  let order = { name: "", sign: 1 };
  let limit = PAGE_ROWS;

  /** @param {Column} column */
  const header = ({ name }) => {
    const onclick = () => {
      order = { name, sign: order.name === name ? -order.sign : 1 };
      redraw();
    };
    const sorted = order.name === name && (order.sign > 0 ? "ascending" : "descending");
    return { label: name, header: h("th", { scope: "col", "aria-sort": sorted }, h("button", { onclick }, name)) };
  };
  const showMore = () => {
    limit += PAGE_ROWS;
    redraw();
  };

  return (filter = "") => loaded(source, (data) => {
    if (!data.rows.size) return empty(`No ${title(kind)} found.`);
    const columns = columnsOf(kind, data, withNamespace);
    const wanted = filter.trim().toLowerCase();
    const rows = [...data.rows.values()].filter((row) => !wanted || columns.some(({ text }) => text(row).toLowerCase().includes(wanted)));
    if (!rows.length) return empty(`No ${title(kind)} match the filter.`);
    const byAge = order.name === "Age";
    /** @type {(row: Row) => string} */
    const sortKey = byAge ? (row) => row.object.metadata.creationTimestamp : (columns.find(({ name }) => name === order.name)?.text ?? rowKey);
    rows.sort((a, b) => (byAge ? -order.sign : order.sign) * collator.compare(sortKey(a), sortKey(b)));
    const shown = rows.slice(0, limit).map((row) => ({ key: rowKey(row), cells: columns.map((column) => cell(kind, column, row)) }));
    return [
      table(columns.map(header), shown),
      rows.length > limit && empty(`${limit} of ${rows.length} shown. `, h("button", { onclick: showMore }, "Show more")),
    ];
  });
}

/**
 * A live card of the pods that belong to another object.
 * @param {import("../lib/live.js").Source<import("../lib/live.js").Table>} source
 * @param {boolean} withNamespace
 * @returns {() => import("../lib/dom.js").Child}
 */
export function podsCard(source, withNamespace) {
  const kind = kindById("pods");
  const pods = kind && objectTable(kind, source, withNamespace);
  return () => card("Pods", pods?.());
}
