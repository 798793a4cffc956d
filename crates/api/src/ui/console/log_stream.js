// Follows the log of a container across broken connections and container restarts.
//
// The API serves the log of the current run and of the one before it. A resumed response repeats
// lines that were shown if it is still of the same run. If it does not, the container has restarted,
// and the rest of the previous run is read first. The pod's status cannot decide this: it lags, and
// stands still while there is no leader.

import { ApiError, getJson, hasCode, isTransient, request, sleep } from "../lib/http.js";
import { containersOf } from "./containers.js";
import { LogCursor, readLines } from "./log_cursor.js";

/** @typedef {import("./containers.js").Pod} Pod */
/** @typedef {import("./containers.js").Status} Status */
/**
 * @typedef {object} Listener
 * @property {(line: import("./log_cursor.js").LogLine) => void} line
 * @property {(text: string) => void} event Something that happened at this point of the log.
 * @property {(text: string) => void} status
 */

/** Lines from before the log was opened. */
const TAIL_LINES = 1000;
const POLL_MS = 1000;

/**
 * @param {string} podPath
 * @param {Record<string, string>} query
 */
export const logPath = (podPath, query) => `${podPath}/log?${new URLSearchParams(query)}`;

/**
 * Whether the node does not have the requested run of the container.
 * @param {unknown} error
 */
const isMissing = (error) => hasCode(error, 400) || hasCode(error, 404);

export class LogStream {
  #podPath;
  #container;
  #listener;
  #signal;
  #cursor = new LogCursor();
  /** @type {string | undefined} */
  #podUid;
  /** The restart count when the log was opened. */
  #initialRestarts = 0;
  /** Container IDs of the last run that was read to its end, and of the last reported exit. */
  #drainedId = "";
  #reportedId = "";

  /**
   * @param {string} podPath
   * @param {string} container
   * @param {Listener} listener
   * @param {AbortSignal} signal
   */
  constructor(podPath, container, listener, signal) {
    this.#podPath = podPath;
    this.#container = container;
    this.#listener = listener;
    this.#signal = signal;
  }

  /** Shows the end of the run before the current one. */
  async showPrevious() {
    const { status } = await this.#load();
    if (!status?.restartCount) return this.#listener.status("The container has not restarted.");
    for await (const line of readLines(await this.#open({ previous: "true" }))) this.#listener.line(line);
    this.#listener.status("Previous run");
  }

  /** Follows the log until no more can come. Rejects if access is refused, or when aborted. */
  async follow() {
    for (;;) {
      this.#signal.throwIfAborted();
      try {
        if (await this.#readAvailable()) return this.#listener.status("Finished");
      } catch (error) {
        this.#signal.throwIfAborted();
        if (!isMissing(error) && !isTransient(error)) throw error;
        this.#listener.status(error instanceof ApiError ? `Reconnecting: ${error.message}` : "Reconnecting…");
      }
      await sleep(POLL_MS, this.#signal);
    }
  }

  /** Reads until the current run ends; returns whether it was the last. */
  async #readAvailable() {
    const { status, last } = await this.#load();
    if (status?.containerID && status.containerID !== this.#drainedId) {
      await this.#readCurrentRun(status);
      // It may have been running when the status was read.
      if (status.state?.running) return false;
      const ended = status.state?.terminated ?? status.lastState?.terminated;
      if (ended?.containerID === status.containerID) this.#drainedId = status.containerID;
      this.#reportExit(status);
    }
    if (!last) this.#listener.status(`Waiting: ${status?.state?.waiting?.reason ?? "not running"}`);
    return last;
  }

  /** The container's status, and whether it will not run again. */
  async #load() {
    /** @type {Pod} */
    const pod = await getJson(this.#podPath, { signal: this.#signal }).catch((error) => {
      throw hasCode(error, 404) ? new ApiError(410, "The pod was deleted.") : error;
    });
    const { status, role } = containersOf(pod).find(({ name }) => name === this.#container) ?? {};
    if (pod.metadata.uid !== this.#podUid) {
      if (this.#podUid) this.#listener.event("The pod was replaced by a new one of the same name");
      this.#podUid = pod.metadata.uid;
      this.#cursor = new LogCursor();
      this.#initialRestarts = status?.restartCount ?? 0;
      if (status?.state?.running) this.#reportedId = status.lastState?.terminated?.containerID ?? "";
    }
    const podEnded = ["Succeeded", "Failed"].includes(pod.status?.phase ?? "");
    const exit = status?.state?.terminated;
    return { status, last: podEnded || (role === "init" && exit?.exitCode === 0) };
  }

  /** @param {Status} status */
  async #readCurrentRun(status) {
    // Also closes the response if reading the previous run fails.
    const attempt = new AbortController();
    try {
      const response = await this.#open({ follow: "true" }, AbortSignal.any([this.#signal, attempt.signal]));
      if (status.state?.running) this.#listener.status("Live");
      let isNew;
      for await (const line of readLines(response)) {
        if (!isNew) {
          const restarted = this.#cursor.latest
            ? !this.#cursor.covers(line)
            : status.restartCount > this.#initialRestarts;
          if (restarted) await this.#finishPreviousRun();
          isNew = this.#cursor.resume();
        }
        if (isNew(line)) this.#listener.line(line);
      }
    } finally {
      attempt.abort();
    }
  }

  async #finishPreviousRun() {
    const response = await this.#open({ previous: "true" }).catch((error) => {
      if (isMissing(error)) return undefined;
      throw error;
    });
    const gap = () => this.#listener.event("Lines may be missing here: the node no longer has them");
    if (!response) return gap();
    const isNew = this.#cursor.resume();
    let connected = this.#cursor.latest === "";
    for await (const line of readLines(response)) {
      if (!connected && !this.#cursor.covers(line)) gap();
      connected = true;
      if (isNew(line)) this.#listener.line(line);
    }
    if (!connected && this.#drainedId === "") gap();
    const { status } = await this.#load();
    if (status) this.#reportExit(status);
    this.#listener.event("Container restarted");
    this.#initialRestarts = status?.restartCount ?? 0;
    this.#drainedId = "";
  }

  /**
   * Reports the latest exit once, unless lines from after it have been shown.
   * @param {Status} status
   */
  #reportExit(status) {
    const exit = status.state?.terminated ?? status.lastState?.terminated;
    if (!exit?.containerID || exit.containerID === this.#reportedId) return;
    this.#reportedId = exit.containerID;
    if (exit.finishedAt && exit.finishedAt.slice(0, 19) < this.#cursor.latest.slice(0, 19)) return;
    this.#listener.event(`Container exited with code ${exit.exitCode}${exit.reason ? ` (${exit.reason})` : ""}`);
  }

  /** @param {Record<string, string>} options */
  #open(options, signal = this.#signal) {
    /** @type {Record<string, string>} */
    const start = this.#cursor.latest ? { sinceTime: this.#cursor.sinceTime } : { tailLines: String(TAIL_LINES) };
    const query = { container: this.#container, timestamps: "true", ...start, ...options };
    return request(logPath(this.#podPath, query), { signal, headers: { Accept: "*/*" } });
  }
}
