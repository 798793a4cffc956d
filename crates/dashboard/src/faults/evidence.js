// Reads what explains the faults on display: a pod, its Events and the end of its log.
//
// The number of requests depends on the faults shown, not on the cluster. One loop reads objects and
// another logs, so at most two requests are in flight, and a slow node delays no cause.

import { eventsPath } from "../components/events.js";
import { messageOf, podPath } from "../console/containers.js";
import { logPath } from "../console/log_stream.js";
import { elapsed } from "../lib/format.js";
import { cached, hasCode, read } from "../lib/http.js";
import { poll, redraw } from "../lib/live.js";
import { nodeCause, podCause, workloadCause } from "./cause.js";

/** @typedef {import("./find.js").Fault} Fault */
/**
 * @typedef {object} Finding
 * @property {string} uid Of the object that was examined.
 * @property {number} readAt
 * @property {import("./cause.js").Cause} [cause]
 * @property {{lines?: string[], problem?: string, endedId?: string, readAt: number}} [log]
 */

const TICK_MS = 300;
const REFRESH_MS = 5000;
const LOG_REFRESH_MS = 10_000;
const LOG_TIMEOUT_MS = 5000;
const LOG_LINES = 5;
const LOG_BYTES = 16_384;
const FORBIDDEN_LOG = "You do not have permission to read logs.";

/** @param {Fault} fault */
const examined = ({ pods, workload }) => (pods[0] ?? workload?.object)?.metadata;

/** @param {import("../lib/kinds.js").Metadata} metadata */
const pathOfPod = ({ namespace = "", name }) => podPath({ namespace, pod: name });

export class Evidence {
  /** @type {Fault[]} */
  #faults = [];
  /** By the fault's key. @type {Map<string, Finding>} */
  #findings = new Map();
  /** `NAMESPACE RESOURCE` of what was refused, and is not requested again. @type {Set<string>} */
  #forbidden = new Set();
  #signal;

  /** @param {AbortSignal} signal */
  constructor(signal) {
    this.#signal = signal;
    poll(signal, TICK_MS, () => this.#each((fault) => this.#examine(fault)), { quiet: true });
    poll(signal, TICK_MS, () => this.#each((fault) => this.#readLog(fault)), { quiet: true });
  }

  /**
   * Makes these the faults that are examined.
   * @param {Fault[]} faults
   * @returns {(Finding | undefined)[]} What is known about each so far.
   */
  about(faults) {
    this.#faults = faults;
    this.#findings = new Map([...this.#findings].filter(([key]) => faults.some((fault) => fault.key === key)));
    return faults.map(({ key }) => this.#findings.get(key));
  }

  /** @param {(fault: Fault) => Promise<void>} step */
  async #each(step) {
    for (const fault of this.#faults) {
      if (!this.#signal.aborted && this.#faults.some(({ key }) => key === fault.key)) await step(fault);
    }
  }

  /**
   * Reads an object or a list; nothing if that fails, so that the other faults are still examined.
   * @param {string} scope
   * @param {string} path
   */
  async #tryRead(scope, path) {
    if (this.#forbidden.has(scope)) return undefined;
    return read(cached(path), { signal: this.#signal }).catch((error) => {
      if (hasCode(error, 403)) this.#forbidden.add(scope);
    });
  }

  /** @param {Fault} fault */
  async #examine(fault) {
    const metadata = examined(fault);
    const uid = metadata?.uid ?? "";
    const old = this.#findings.get(fault.key);
    if (old && elapsed(old.readAt) < REFRESH_MS) return;
    const pod = metadata && fault.pods.length ? await this.#tryRead(`${metadata.namespace} pods`, pathOfPod(metadata)) : undefined;
    const kind = (!fault.pods.length && fault.workload?.kind) || "Pod";
    const events = async () => (metadata && (await this.#tryRead(`${metadata.namespace} events`, eventsPath(kind, metadata)))?.items) ?? [];
    const kept = old?.uid === uid ? old : undefined;
    let cause = kept?.cause;
    if (fault.affected) cause = nodeCause(fault.node, pod);
    else if (pod) cause = podCause(pod, await events());
    else if (fault.workload && !fault.pods.length) cause = workloadCause(fault.workload.object, await events());
    this.#findings.set(fault.key, Object.assign(kept ?? { uid }, { cause, readAt: Date.now() }));
    redraw();
  }

  /** @param {Fault} fault */
  async #readLog(fault) {
    const [finding, metadata] = [this.#findings.get(fault.key), examined(fault)];
    const run = finding?.cause?.run;
    if (!finding || !run || metadata?.uid !== finding.uid) return;
    const old = finding.log;
    if (old && ((old.endedId && old.endedId === run.endedId) || elapsed(old.readAt) < LOG_REFRESH_MS)) return;
    const scope = `${metadata.namespace} pods/log`;
    const query = { container: run.container, previous: `${run.previous}`, tailLines: `${LOG_LINES}`, limitBytes: `${LOG_BYTES}` };
    try {
      /** @type {string | undefined} */
      const text = this.#forbidden.has(scope) ? undefined
        : await read(logPath(pathOfPod(metadata), query), { signal: this.#signal, accept: "*/*", timeoutMs: LOG_TIMEOUT_MS });
      const lines = text?.split("\n").filter((line) => line.trim()).slice(-LOG_LINES);
      // An empty log may be that of a run which has started since the status was read.
      const final = lines?.length ? run.endedId : undefined;
      finding.log = lines ? { lines: lines.length ? lines : (old?.lines ?? []), endedId: final, readAt: Date.now() }
        : { problem: FORBIDDEN_LOG, readAt: Date.now() };
    } catch (error) {
      if (hasCode(error, 403)) this.#forbidden.add(scope);
      const problem = hasCode(error, 403) ? FORBIDDEN_LOG : `Failed to read the log: ${messageOf(error)}`;
      finding.log = { lines: old?.lines, problem, readAt: Date.now() };
    }
    redraw();
  }
}
