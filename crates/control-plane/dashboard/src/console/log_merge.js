// Merges the logs of many containers.
//
// A browser opens six connections to a host, so they cannot each have a stream. Each round asks
// every container for the lines since its last one, a few containers at a time.

import { elapsed } from "../lib/format.js";
import { hasCode, request } from "../lib/http.js";
import { containersOf, messageOf, podPath } from "./containers.js";
import { LogCursor, readLines } from "./log_cursor.js";
import { isMissing, logPath } from "./log_stream.js";

/** @typedef {import("./log_cursor.js").LogLine} LogLine */
/**
 * @typedef {object} Target A container that has a log.
 * @property {string} key
 * @property {string} label
 * @property {string} path Its pod's.
 * @property {string} container
 * @property {string} endedId Its container ID if it is not running.
 * @property {boolean} lost Whether its node is unreachable.
 */
/** @typedef {LogLine & {source: string, isEvent?: boolean}} MergedLine */
/** @typedef {{cursor: LogCursor, drainedId?: string, failedAt: number, problem?: string}} Position */

export const MAX_CONTAINERS = 20;
const PARALLEL_READS = 2;
const FIRST_LINES = 200;
/** Of one container in one round. */
const MAX_LINES = 1000;
const TIMEOUT_MS = 5000;
/** A container whose log failed is left out this long, so that a slow node rarely delays a round. */
const RETRY_MS = 15_000;

/**
 * The containers that have started, those of the newest pods first and the completed ones last.
 * @param {import("../lib/kinds.js").KubeObject[]} pods
 * @returns {Target[]}
 */
export function targetsOf(pods) {
  const newest = [...pods].sort((a, b) => Date.parse(b.metadata.creationTimestamp) - Date.parse(a.metadata.creationTimestamp));
  const all = newest.flatMap((pod) => {
    const { namespace = "", name, uid } = pod.metadata;
    const containers = containersOf(/** @type {any} */ (pod));
    const lost = Boolean(pod.status?.conditions?.some((/** @type {any} */ { reason }) => reason === "NodeLost"));
    return containers.flatMap(({ name: container, status }) => (status?.containerID ? {
      key: `${uid}/${container}`,
      label: containers.length > 1 ? `${name}/${container}` : name,
      path: podPath({ namespace, pod: name }),
      container,
      endedId: status.state?.running ? "" : status.containerID,
      lost,
      completed: status.state?.terminated?.exitCode === 0,
    } : []));
  });
  return all.sort((a, b) => Number(a.completed) - Number(b.completed));
}

export class LogMerge {
  /** @type {Map<string, Position>} */
  #positions = new Map();
  #signal;

  /** @param {AbortSignal} signal */
  constructor(signal) {
    this.#signal = signal;
  }

  /**
   * Reads the new lines of the first `MAX_CONTAINERS` targets. Rejects if access is refused.
   * @param {Target[]} targets
   * @returns {Promise<{lines: MergedLine[], problems: string[]}>} The lines are sorted by time.
   */
  async round(targets) {
    const keys = new Set(targets.map(({ key }) => key));
    this.#positions = new Map([...this.#positions].filter(([key]) => keys.has(key)));
    const queue = targets.slice(0, MAX_CONTAINERS);
    /** @type {MergedLine[]} */
    const lines = [];
    /** @type {string[]} */
    const problems = [];
    const work = async () => {
      for (let target = queue.shift(); target; target = queue.shift()) {
        const position = this.#positions.get(target.key) ?? { cursor: new LogCursor(), failedAt: 0 };
        this.#positions.set(target.key, position);
        if (!target.lost) lines.push(...(await this.#tryRead(target, position)));
        const problem = target.lost ? "its node is unreachable" : position.problem;
        if (problem) problems.push(`${target.label}: ${problem}`);
      }
    };
    await Promise.all(Array.from({ length: PARALLEL_READS }, work));
    return { lines: lines.sort((a, b) => Number(a.time > b.time) - Number(a.time < b.time)), problems: problems.sort() };
  }

  /**
   * @param {Target} target
   * @param {Position} position
   */
  async #tryRead(target, position) {
    if (position.drainedId === target.endedId || elapsed(position.failedAt) < RETRY_MS) return [];
    try {
      const lines = await this.#readNew(target, position.cursor);
      Object.assign(position, { problem: undefined, drainedId: target.endedId || undefined });
      return lines;
    } catch (error) {
      if (this.#signal.aborted || hasCode(error, 401) || hasCode(error, 403)) throw error;
      Object.assign(position, { problem: messageOf(error), failedAt: Date.now() });
      return [];
    }
  }

  /**
   * A response that does not repeat the last line is cut short, or is of a new run. The rest of the
   * previous run then comes first.
   * @param {Target} target
   * @param {LogCursor} cursor
   * @returns {Promise<MergedLine[]>}
   */
  async #readNew(target, cursor) {
    const source = target.label;
    const unseen = (/** @type {LogLine[]} */ lines) => lines.filter(cursor.resume()).map((line) => ({ ...line, source }));
    const current = await this.#read(target, cursor, false);
    if (!cursor.latest || !current.length || cursor.covers(current[0])) return unseen(current);
    const previous = current.length < MAX_LINES ? await this.#read(target, cursor, true) : [];
    const restarted = previous.length > 0 && cursor.covers(previous[0]);
    const event = { time: current[0].time, source, isEvent: true, text: restarted ? "Container restarted" : "Lines may be missing here" };
    return [...unseen(previous), event, ...unseen(current)];
  }

  /**
   * @param {Target} target
   * @param {LogCursor} cursor
   * @param {boolean} previous
   */
  async #read({ path, container }, cursor, previous) {
    /** @type {Record<string, string>} */
    const start = cursor.latest ? { sinceTime: cursor.sinceTime, tailLines: `${MAX_LINES}` } : { tailLines: `${FIRST_LINES}` };
    const url = logPath(path, { container, timestamps: "true", previous: `${previous}`, ...start });
    const signal = AbortSignal.any([this.#signal, AbortSignal.timeout(TIMEOUT_MS)]);
    const lines = [];
    try {
      for await (const line of readLines(await request(url, { signal, headers: { Accept: "*/*" } }))) lines.push(line);
    } catch (error) {
      if (!isMissing(error)) throw error;
    }
    return lines;
  }
}
