// The masters' verdict on health (`/findings`), and its words and colours. The rules are in the
// crate `health`.

import { elapsed, plural } from "./format.js";
import { cached, read } from "./http.js";
import { poll } from "./live.js";

/** @typedef {import("./health.js").Health} Health */
/** @typedef {import("./health.js").Tone} Tone */
/** @typedef {{kind: string, namespace: string, name: string}} Subject */
/**
 * @typedef {object} Finding
 * @property {string} code
 * @property {"cluster" | "applications"} section
 * @property {string} severity
 * @property {Subject} subject
 * @property {string} cause
 * @property {string} remedy
 * @property {string} machine The machine whose failure explains it, if any.
 */
/**
 * @typedef {object} Verdict
 * @property {string} health
 * @property {boolean} quorum
 * @property {number} tolerance
 * @property {string} leader
 * @property {number} term
 * @property {{name: string, learner: boolean, reachable: boolean, serving: boolean, error: string}[]} masters
 * @property {Finding[]} findings The cluster's first, and within a section the most severe first.
 * @property {number} omitted
 * @property {number} ageMs
 * @property {number} receivedAt Set by the page.
 */

/** A failover takes less, and should not make the page jump. */
export const FAILOVER_MS = 3000;
const MAX_AGE_MS = 15_000;
/** @type {Record<string, Tone | undefined>} */
const TONES = { critical: "bad", warning: "warn", info: "accent" };
/** @type {Record<string, Health | undefined>} */
const STATES = {
  healthy: { text: "Healthy", tone: "good" },
  degraded: { text: "Degraded", tone: "bad" },
  unavailable: { text: "Unavailable", tone: "bad" },
};
/** @type {Health} */
export const UNKNOWN = { text: "Unknown", tone: "neutral" };

/** It may be stale; see `currentVerdict`. @type {import("./live.js").Source<Verdict>} */
export const lastVerdict = poll(new AbortController().signal, 1000, async () => ({
  ...(await read("findings", { timeoutMs: 5000 })),
  receivedAt: Date.now(),
}));

/** @param {Verdict} verdict */
export const ageOf = ({ ageMs, receivedAt }) => ageMs + Math.abs(elapsed(receivedAt));

/** The verdict, unless it is missing or stale. */
export function currentVerdict() {
  const { value, error } = lastVerdict;
  return value && ageOf(value) <= MAX_AGE_MS && !(error && elapsed(value.receivedAt) > FAILOVER_MS) ? value : undefined;
}

/** The last known findings, which stay on display when the verdict is stale. */
export const findings = () => lastVerdict.value?.findings ?? [];

/** @param {Finding} finding */
export const isProblem = ({ severity }) => severity !== "info";

/** @param {Finding} finding */
export const findingTone = ({ severity }) => TONES[severity] ?? "neutral";

export const clusterHealth = () => STATES[currentVerdict()?.health ?? ""] ?? UNKNOWN;

/** Whether there is a current verdict, for which the masters could observe everything. */
export const isObserved = () => clusterHealth() !== UNKNOWN && Boolean(currentVerdict()?.quorum)
  && !findings().some(({ severity, subject }) => severity === "unknown" && subject.kind === "Cluster");

/**
 * The tone of the worst of some findings. Their absence is good only in a complete, current verdict.
 * @param {Finding[]} some
 * @returns {Tone}
 */
export function worstTone(some) {
  const worst = /** @type {const} */ (["bad", "warn", "neutral"]).find((tone) => some.some((one) => findingTone(one) === tone));
  return worst ?? (isObserved() && !currentVerdict()?.omitted ? "good" : "neutral");
}

/**
 * @param {string} name A master's.
 * @returns {Health}
 */
export function role(name) {
  const verdict = currentVerdict();
  const master = verdict?.masters.find((one) => one.name === name);
  if (!verdict || !master) return { text: "unknown", tone: "neutral" };
  if (!master.serving) return { text: master.reachable ? "not serving" : "unreachable", tone: "bad", detail: master.error };
  if (name === verdict.leader) return { text: "leader", tone: "accent" };
  return { text: master.learner ? "learner" : "follower", tone: "good" };
}

/**
 * How many more masters may fail.
 * @returns {Health}
 */
export function tolerance() {
  const verdict = currentVerdict();
  if (verdict?.health === "unavailable") return { text: "No quorum", tone: "bad", detail: "Writes are unavailable" };
  if (!verdict?.quorum) return UNKNOWN;
  if (!verdict.leader) return { text: "Electing a leader", tone: "warn" };
  if (!verdict.tolerance) return { text: "Cannot lose a master", tone: "warn" };
  return { text: `Can lose ${plural(verdict.tolerance, "master")}`, tone: "good" };
}

/**
 * The path that reads an object's latest state: linearizably, unless there is no quorum.
 * @param {string} path
 */
export const latest = (path) => (currentVerdict()?.quorum === false ? cached(path) : path);
