// The masters' status (`/ui/status`), which the header and the overview share.

import { cached, read } from "./http.js";
import { poll } from "./live.js";

/**
 * @typedef {object} Details Times are Unix seconds; 0 means none.
 * @property {string} version
 * @property {number} diskBytes
 * @property {number} certificateExpires
 * @property {number} lastBackup
 * @property {number | null} [lastUploadedBackup] Null if the master does not upload.
 * @property {number} backupIntervalSeconds
 * @property {string[]} alarms
 * @property {string[]} warnings
 */
/** @typedef {{name: string, learner: boolean, answers: boolean, lag?: number | null, details?: Details | null}} Master */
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
 * @property {string[]} alarms
 * @property {number} receivedAt Set by the page.
 */

/** @type {import("./live.js").Source<Status>} */
export const controlPlane = poll(new AbortController().signal, 1000, async () => ({
  ...(await read("ui/status", { timeoutMs: 5000 })),
  receivedAt: Date.now(),
}));

/**
 * @param {Status} status
 * @param {Master} master
 * @returns {import("./health.js").Health}
 */
export function role({ leader }, { name, answers, learner }) {
  if (!answers) return { text: "unreachable", tone: "bad" };
  if (name === leader) return { text: "leader", tone: "accent" };
  return { text: learner ? "learner" : "follower", tone: "good" };
}

/**
 * How many more masters may fail.
 * @param {Status} status
 * @returns {import("./health.js").Health}
 */
export function tolerance({ members, leader }) {
  const voters = members.filter((master) => !master.learner);
  const spare = voters.filter((master) => master.answers).length - Math.floor(voters.length / 2) - 1;
  if (spare < 0) return { text: "No quorum", tone: "bad", detail: "Writes are unavailable" };
  if (!members.some((master) => master.name === leader && master.answers)) return { text: "Electing a leader", tone: "warn" };
  if (spare === 0) return { text: "Cannot lose a master", tone: "warn" };
  return { text: `Can lose ${spare} ${spare === 1 ? "master" : "masters"}`, tone: "good" };
}

/**
 * The path that reads an object's latest state: linearizably, unless there is no quorum.
 * @param {string} path
 */
export const latest = (path) => (controlPlane.value && tolerance(controlPlane.value).tone === "bad" ? cached(path) : path);

/**
 * The alarms of all masters, as sentences.
 * @param {Status} status
 */
export function alarms(status) {
  const known = status.members.flatMap(({ name, details }) => (details?.alarms ?? []).map((alarm) => `Alarm ${alarm} on ${name}`));
  return known.length ? known : status.alarms.map((alarm) => `Alarm ${alarm}`);
}
