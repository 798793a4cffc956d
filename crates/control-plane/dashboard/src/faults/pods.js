// What a row of the server's pod table says about a pod. A row is much smaller than the pod, so the
// overview can watch all of them.

/**
 * @typedef {object} PodRow
 * @property {import("../lib/kinds.js").Metadata} metadata
 * @property {string} status As in `kubectl get pods`.
 * @property {boolean} ready
 * @property {number} restarts
 * @property {string} node Empty until it is scheduled.
 */

/**
 * @param {import("../lib/live.js").Table} table
 * @returns {PodRow[]}
 */
export function podRows({ columns, rows }) {
  const positions = ["Status", "Ready", "Restarts", "Node"].map((wanted) => columns.findIndex(({ name }) => name === wanted));
  return [...rows.values()].map((row) => {
    const [status, readiness, restarts, node] = positions.map((at) => String(row.cells[at] ?? ""));
    const [ready, containers] = readiness.split("/");
    return {
      metadata: row.object.metadata,
      status,
      ready: status === "Running" && ready === containers,
      restarts: parseInt(restarts, 10) || 0,
      node: node === "<none>" ? "" : node,
    };
  });
}
