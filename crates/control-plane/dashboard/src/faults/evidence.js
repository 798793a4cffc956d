// Reads what explains the faults on display: a pod, its Events and the end of its log.
//
// The number of requests depends on the faults shown, not on the cluster. One loop reads objects and
// another logs, so at most two requests are in flight, and a slow node delays no Event.

import { eventsPath } from "../components/events.js";
import { messageOf, podPath } from "../console/containers.js";
import { logPath } from "../console/log_stream.js";
import { elapsed } from "../lib/format.js";
import { cached, hasCode, read } from "../lib/http.js";
import { poll, redraw } from "../lib/live.js";
import { lastWarning, runToShow } from "./clues.js";

/** @typedef {import("./group.js").Fault} Fault */
/**
 * @typedef {object} Clues
 * @property {string} uid Of the object that was examined.
 * @property {number} readAt
 * @property {string} [message]
 * @property {import("./clues.js").Run} [run]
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
const examined = ({ pod, workload }) => (pod ?? workload?.object)?.metadata;

/** @param {import("../lib/kinds.js").Metadata} metadata */
const pathOfPod = ({ namespace = "", name }) => podPath({ namespace, pod: name });

export class Evidence {
  /** @type {Fault[]} */
  #faults = [];
  /** By the fault's key. @type {Map<string, Clues>} */
  #clues = new Map();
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
   * @returns {(Clues | undefined)[]} What is known about each so far.
   */
  about(faults) {
    this.#faults = faults;
    this.#clues = new Map([...this.#clues].filter(([key]) => faults.some((fault) => fault.key === key)));
    return faults.map(({ key }) => this.#clues.get(key));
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
    if (!metadata) {
      this.#clues.delete(fault.key);
      return;
    }
    const { namespace, uid = "" } = metadata;
    const old = this.#clues.get(fault.key);
    if (old && elapsed(old.readAt) < REFRESH_MS) return;
    const pod = fault.pod && await this.#tryRead(`${namespace} pods`, pathOfPod(metadata));
    const events = await this.#tryRead(`${namespace} events`, eventsPath(fault.pod ? "Pod" : fault.subject.kind, metadata));
    const found = { message: lastWarning(pod, events?.items ?? []), run: pod && runToShow(pod), readAt: Date.now() };
    this.#clues.set(fault.key, Object.assign(old?.uid === uid ? old : { uid }, found));
    redraw();
  }

  /** @param {Fault} fault */
  async #readLog(fault) {
    const [clues, metadata] = [this.#clues.get(fault.key), examined(fault)];
    const run = clues?.run;
    if (!clues || !run || metadata?.uid !== clues.uid) return;
    const old = clues.log;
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
      clues.log = lines ? { lines: lines.length ? lines : (old?.lines ?? []), endedId: final, readAt: Date.now() }
        : { problem: FORBIDDEN_LOG, readAt: Date.now() };
    } catch (error) {
      if (hasCode(error, 403)) this.#forbidden.add(scope);
      const problem = hasCode(error, 403) ? FORBIDDEN_LOG : `Failed to read the log: ${messageOf(error)}`;
      clues.log = { lines: old?.lines, problem, readAt: Date.now() };
    }
    redraw();
  }
}
