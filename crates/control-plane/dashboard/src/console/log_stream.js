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
 * How long after a run's `finishedAt` its own lines may be dated. That time is rounded down to the
 * second, and Docker dates a line when it reads it: a last one without a newline, after the exit.
 */
const LATE_LINE_MS = 2000;
const RESTARTED = "Container restarted";
const GAP = "Lines may be missing here: the node no longer has them";

/** @param {Status | undefined} status */
const exitOf = (status) => status?.state?.terminated ?? status?.lastState?.terminated;

/**
 * A time in UTC, at the precision of a pod's status.
 * @param {string} time
 */
const toSecond = (time) => time.slice(0, 19);

/**
 * @param {string} podPath
 * @param {Record<string, string>} query
 */
export const logPath = (podPath, query) => `${podPath}/log?${new URLSearchParams(query)}`;

/**
 * Whether the node does not have the requested run of the container.
 * @param {unknown} error
 */
export const isMissing = (error) => hasCode(error, 400) || hasCode(error, 404);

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
  /**
   * The status of the run that the cursor is in, once that has been read to its end.
   * @type {Status | undefined}
   */
  #drained;
  /** The container ID of the last reported exit. */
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
    if (status?.containerID && status.containerID !== this.#drained?.containerID) {
      const restarted = await this.#readCurrentRun(status);
      // In both cases the status may be older than what was read.
      if (restarted || status.state?.running) return false;
      if (exitOf(status)?.containerID === status.containerID) this.#drained = status;
      this.#reportExit(status, last);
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
      this.#drained = undefined;
      this.#initialRestarts = status?.restartCount ?? 0;
      if (status?.state?.running) this.#reportedId = status.lastState?.terminated?.containerID ?? "";
    }
    const podEnded = ["Succeeded", "Failed"].includes(pod.status?.phase ?? "");
    const exit = status?.state?.terminated;
    return { status, last: podEnded || (role === "init" && exit?.exitCode === 0) };
  }

  /**
   * Returns whether it was a new run.
   * @param {Status} status
   */
  async #readCurrentRun(status) {
    // Also closes the response if reading the previous run fails.
    const attempt = new AbortController();
    try {
      const response = await this.#open({ follow: "true" }, AbortSignal.any([this.#signal, attempt.signal]));
      if (status.state?.running) this.#listener.status("Live");
      let isNew;
      let restarted = false;
      for await (const line of readLines(response)) {
        if (!isNew) {
          restarted = this.#cursor.latest ? !this.#cursor.covers(line) : status.restartCount > this.#initialRestarts;
          if (restarted) await this.#finishPreviousRun(line.time);
          isNew = this.#cursor.resume();
        }
        if (isNew(line)) this.#listener.line(line);
      }
      return restarted;
    } finally {
      attempt.abort();
    }
  }

  /** @param {string} nextTime The time of the current run's first line. */
  async #finishPreviousRun(nextTime) {
    const response = await this.#open({ previous: "true" }).catch((error) => {
      if (isMissing(error)) return undefined;
      throw error;
    });
    if (!response) return this.#listener.event(GAP);
    const { status } = await this.#load();
    // If the cursor's run is complete, and at most one came after it, the previous run is that one.
    const complete = this.#drained && status && status.restartCount - this.#drained.restartCount <= 2;
    const isNew = this.#cursor.resume();
    let connected = this.#cursor.latest === "";
    for await (const line of readLines(response)) {
      if (!connected && !this.#cursor.covers(line)) this.#listener.event(complete ? RESTARTED : GAP);
      connected = true;
      if (isNew(line)) this.#listener.line(line);
    }
    if (!connected && !complete) this.#listener.event(GAP);
    // If the current run has ended too, the status may describe that exit, which comes later.
    const finishedAt = exitOf(status)?.finishedAt ?? "";
    if (status?.state?.running || toSecond(finishedAt) < toSecond(nextTime)) this.#reportExit(status);
    this.#listener.event(RESTARTED);
    this.#drained = undefined;
  }

  /**
   * Reports the latest exit once, unless lines of a later run have been shown.
   * @param {Status | undefined} status
   * @param {boolean} last Whether the container will not run again.
   */
  #reportExit(status, last = false) {
    const exit = exitOf(status);
    if (!exit?.containerID || exit.containerID === this.#reportedId) return;
    this.#reportedId = exit.containerID;
    if (!last && Date.parse(this.#cursor.latest) >= Date.parse(exit.finishedAt ?? "") + LATE_LINE_MS) return;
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
