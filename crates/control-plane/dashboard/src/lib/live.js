// Live data. A view declares its sources (`poll`, `watchTable`) and a function that renders them
// (`draw`); all of them last until the view's signal aborts.
//
// Over HTTP/1.1 a browser opens six connections to a host, for all tabs together. A view therefore
// holds at most one watch, and a hidden tab neither watches nor polls. Lists come from the master's
// cache: without a quorum, linearizable ones would occupy all six connections until they time out.

import { render } from "./dom.js";
import { ApiError, RETRY_MS, cached, hasCode, isTransient, lines, read, request, sleep, withQuery } from "./http.js";

/**
 * @template T
 * @typedef {object} Source
 * @property {T} [value] The last value that was read.
 * @property {unknown} [error] Why the last attempt failed.
 */
/** @typedef {{cells: unknown[], object: import("./kinds.js").KubeObject}} Row */
/** @typedef {{columns: {name: string, priority?: number}[], rows: Map<string, Row>}} Table */

const TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io";
const WATCH_SECONDS = 60;
/** Delay before a refused request is repeated; the viewer may get the permission meanwhile. */
const REFUSED_RETRY_MS = 10_000;
const REDRAW_DELAY_MS = 50;

/** @type {Set<() => void>} */
const painters = new Set();
let redrawPending = false;
/** How long the last redraw took. Large lists are redrawn less often, so that input stays responsive. */
let redrawMs = 0;
/** Aborted to make every poll read again now. */
let wake = new AbortController();
/** Aborted when the tab is hidden or shown. */
let visibility = new AbortController();

/** Renders all views again soon. */
export function redraw() {
  if (redrawPending || document.hidden) return;
  redrawPending = true;
  setTimeout(() => {
    redrawPending = false;
    const started = performance.now();
    for (const paint of [...painters]) if (painters.has(paint)) paint();
    redrawMs = performance.now() - started;
  }, Math.min(Math.max(REDRAW_DELAY_MS, 3 * redrawMs), 1000));
}

/** Reads all polled sources again now, as after a write. */
export function refresh() {
  wake.abort();
  wake = new AbortController();
}

document.addEventListener("visibilitychange", () => {
  visibility.abort();
  visibility = new AbortController();
  refresh();
  redraw();
});
// Ages advance without new data.
setInterval(redraw, 1000);

/**
 * Runs `paint` now, and whenever anything may have changed.
 * @param {AbortSignal} signal
 * @param {() => void} paint
 */
export function onRedraw(signal, paint) {
  if (signal.aborted) return;
  painters.add(paint);
  signal.addEventListener("abort", () => painters.delete(paint));
  paint();
}

/**
 * Keeps the content of `element` equal to what `content` returns.
 * @param {AbortSignal} signal
 * @param {Element} element
 * @param {() => import("./dom.js").Child} content
 */
export function draw(signal, element, content) {
  onRedraw(signal, () => render(element, content()));
}

/**
 * Repeats `step`, which returns the delay before the next one, while the tab is visible.
 * @param {AbortSignal} signal
 * @param {Source<unknown>} source Receives the errors.
 * @param {() => Promise<number>} step
 * @param {number} refusedMs
 * @param {boolean} [quiet]
 */
async function repeat(signal, source, step, refusedMs, quiet) {
  for (let failures = 0; !signal.aborted; ) {
    const interrupted = AbortSignal.any([signal, wake.signal]);
    let delay = REFUSED_RETRY_MS;
    try {
      if (!document.hidden) delay = await step();
      failures = 0;
    } catch (error) {
      source.error = error;
      delay = isTransient(error) ? RETRY_MS * Math.min(++failures, 10) : refusedMs;
    }
    if (!quiet) redraw();
    await sleep(delay, interrupted);
  }
}

/**
 * A value that is loaded again every `intervalMs`, or less often if loading is slow.
 * @template T
 * @param {AbortSignal} signal
 * @param {number} intervalMs
 * @param {() => Promise<T>} load
 * @param {{quiet?: boolean}} [options] `quiet`: `load` usually has nothing to do, and redraws when it had.
 * @returns {Source<T>}
 */
export function poll(signal, intervalMs, load, { quiet } = {}) {
  /** @type {Source<T>} */
  const source = {};
  const step = async () => {
    const started = performance.now();
    source.value = await load();
    source.error = undefined;
    return Math.max(intervalMs, Math.min(2 * (performance.now() - started), 10 * intervalMs));
  };
  repeat(signal, source, step, Math.min(2 * intervalMs, REFUSED_RETRY_MS), quiet);
  return source;
}

/**
 * The polled items of a list.
 * @param {AbortSignal} signal
 * @param {number} intervalMs
 * @param {string} path
 * @returns {Source<import("./kinds.js").KubeObject[]>}
 */
export const pollList = (signal, intervalMs, path) =>
  poll(signal, intervalMs, async () => (await read(cached(path), { signal })).items ?? []);

/**
 * Applies one watch request's events to `table`, and advances `position`.
 * @param {string} url
 * @param {Table} table
 * @param {{revision: string}} position
 * @param {AbortSignal} signal
 */
async function applyEvents(url, table, position, signal) {
  // The server ends the watch first, unless the connection is dead.
  const limit = AbortSignal.any([signal, AbortSignal.timeout((WATCH_SECONDS + 10) * 1000)]);
  for await (const line of lines(await request(url, { signal: limit, headers: { Accept: TABLE } }))) {
    const { type, object } = JSON.parse(line);
    if (type === "ERROR") throw new ApiError(object.code, object.message);
    /** @type {Row | undefined} */
    const row = object.rows?.[0];
    position.revision = object.metadata?.resourceVersion || row?.object.metadata.resourceVersion || position.revision;
    if (!row || type === "BOOKMARK") continue;
    if (type === "DELETED") table.rows.delete(rowKey(row));
    else table.rows.set(rowKey(row), row);
    redraw();
  }
}

/** @param {Row} row */
export const rowKey = ({ object: { metadata } }) => `${metadata.namespace ?? ""}/${metadata.name}`;

/**
 * A collection as the server's table, kept current by a watch. After a failure it lists again,
 * probably from another master. A viewer who may list but not watch gets a polled table.
 * @param {AbortSignal} signal
 * @param {string} path
 * @param {Record<string, string>} [selectors]
 * @returns {Source<Table>}
 */
export function watchTable(signal, path, selectors = {}) {
  /** @type {Source<Table>} */
  const source = {};
  const step = async () => {
    const stop = AbortSignal.any([signal, visibility.signal]);
    const list = await read(cached(withQuery(path, selectors)), { signal, accept: TABLE });
    /** @type {Row[]} */
    const rows = (list.rows ?? list.items ?? []).map((/** @type {any} */ row) =>
      row.cells ? row : { cells: [row.metadata.name], object: row },
    );
    const columns = list.columnDefinitions ?? [{ name: "Name" }];
    const table = { columns, rows: new Map(rows.map((row) => [rowKey(row), row])) };
    Object.assign(source, { value: table, error: undefined });
    redraw();
    const position = { revision: String(list.metadata?.resourceVersion ?? "") };
    const watch = { ...selectors, watch: "1", allowWatchBookmarks: "true", timeoutSeconds: `${WATCH_SECONDS}` };
    try {
      while (position.revision) {
        await applyEvents(withQuery(path, { ...watch, resourceVersion: position.revision }), table, position, stop);
        await sleep(RETRY_MS, stop);
      }
    } catch (error) {
      if (isTransient(error) || hasCode(error, 410)) return RETRY_MS;
    }
    return 3000;
  };
  repeat(signal, source, step, REFUSED_RETRY_MS);
  return source;
}
