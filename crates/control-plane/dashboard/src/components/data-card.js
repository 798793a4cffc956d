// The Data card of a pod or a Compose project: where each volume is, and how long it lasts.

import { h } from "../lib/dom.js";
import { cached, hasCode, read } from "../lib/http.js";
import { collection } from "../lib/kinds.js";
import { poll, pollList, redraw } from "../lib/live.js";
import { mergeStores } from "../lib/storage.js";
import { card, empty, link, separated, table } from "./widgets.js";

/** @typedef {import("../lib/storage.js").Known} Known */
/** @typedef {import("../lib/storage.js").Store} Store */

const MAX_ROWS = 50;
const CLAIMS_POLL_MS = 5000;
const VOLUMES_POLL_MS = 1000;

/**
 * @param {Store} store
 * @param {string | undefined} namespace
 */
function row({ key, name, claim, mounts, type, address, nodes, shared, lifetime }, namespace) {
  const cells = [
    h("span", { class: "prose" }, claim ? link("persistentvolumeclaims", namespace, claim) : name),
    shared ? "Shared" : separated(nodes.map((node) => link("nodes", "", node)), ", "),
    h("span", { class: "prose" }, type, address && h("code", { class: "address" }, address)),
    mounts.map((mount, at) => [at > 0 && h("br"), h("code", {}, mount)]),
    lifetime,
  ];
  return { key, cells };
}

/**
 * Returns the function that renders the card, or nothing if there is no volume.
 * @param {AbortSignal} signal
 * @param {string | undefined} namespace
 * @returns {(stores: (known: Known) => Store[]) => import("../lib/dom.js").Child}
 */
export function dataCard(signal, namespace) {
  const claims = pollList(signal, CLAIMS_POLL_MS, collection("api/v1", "persistentvolumeclaims", namespace));
  /** @type {Known["volumes"]} */
  const volumes = new Map();
  /** The PVs of the rows shown. Each is read once, because its source cannot change. @type {string[]} */
  let wanted = [];
  const requested = new Set();
  let forbidden = false;
  poll(signal, VOLUMES_POLL_MS, async () => {
    for (const name of wanted.filter((one) => !requested.has(one))) {
      try {
        if (!forbidden) volumes.set(name, await read(cached(`api/v1/persistentvolumes/${encodeURIComponent(name)}`), { signal }));
      } catch (error) {
        forbidden = hasCode(error, 403);
        if (!forbidden && !hasCode(error, 404)) throw error;
      }
      requested.add(name);
      redraw();
    }
  }, { quiet: true });
  return (storesOf) => {
    const known = { claims: claims.value && new Map(claims.value.map((claim) => [claim.metadata.name, claim])), volumes };
    const stores = mergeStores(storesOf(known));
    const shown = stores.slice(0, MAX_ROWS);
    wanted = shown.flatMap(({ claim }) => known.claims?.get(claim ?? "")?.spec.volumeName || []);
    return stores.length > 0 && card("Data", [
      table(["Volume", "Node", "Stored in", "Mounted at", "Lifetime"], shown.map((store) => row(store, namespace))),
      stores.length > MAX_ROWS && empty(`And ${stores.length - MAX_ROWS} more.`),
    ]);
  };
}
