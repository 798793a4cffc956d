// Figures about the masters (`/ui/status`).

import { read } from "./http.js";
import { poll } from "./live.js";

/**
 * @typedef {object} Details Times are Unix seconds; 0 means none.
 * @property {string} version
 * @property {number} diskBytes
 * @property {number} certificateExpires
 * @property {number} lastBackup
 * @property {number | null} [lastUploadedBackup] Null if the master does not upload.
 * @property {number} backupIntervalSeconds
 */
/** @typedef {{name: string, learner: boolean, standby?: boolean, zone?: string, leaderPriority?: number, answers: boolean, lag?: number | null, details?: Details | null}} Master */
/** @typedef {{term: number, leader: string, ageMs: number, exact: boolean}} Election */
/**
 * @typedef {object} Status A master of an earlier release omits the optional fields.
 * @property {string} [name] The master that responded.
 * @property {Master[]} members
 * @property {string | null} leader
 * @property {number} term
 * @property {Election[]} [elections] Newest first.
 * @property {number} nodesReady
 * @property {number} nodesTotal
 * @property {number} receivedAt Set by the page.
 */

/** @type {(signal: AbortSignal) => import("./live.js").Source<Status>} */
export const pollStatus = (signal) => poll(signal, 1000, async () => ({
  ...(await read("ui/status", { signal, timeoutMs: 5000 })),
  receivedAt: Date.now(),
}));
