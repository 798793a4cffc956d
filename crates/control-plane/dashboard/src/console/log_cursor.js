// Lines of a log response, and the position from which an interrupted log resumes.

/** @typedef {{time: string, text: string}} LogLine The time is "" if the runtime gave none. */

/** Characters of one line; the rest is dropped. */
const MAX_LINE = 64 * 1024;
const TIMESTAMP = /^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?Z /;

/**
 * Splits off the timestamp, padded to nanoseconds so that times compare as strings.
 * @param {string} raw
 * @returns {LogLine}
 */
function parseLine(raw) {
  const match = TIMESTAMP.exec(raw);
  const cut = raw.length > MAX_LINE ? `${raw.slice(0, MAX_LINE)}… (line truncated)` : raw;
  if (!match) return { time: "", text: cut };
  const [prefix, seconds, fraction = ""] = match;
  // Docker stores a long line in parts, and repeats the timestamp before each.
  return { time: `${seconds}.${fraction.padEnd(9, "0")}Z`, text: cut.replaceAll(prefix, "") };
}

/**
 * The lines of a response with timestamps. If it breaks off, its incomplete last line is dropped.
 * @param {Response} response
 * @returns {AsyncGenerator<LogLine>}
 */
export async function* readLines(response) {
  if (!response.body) return;
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (rest + chunk.value).split("\n");
    rest = (lines.pop() ?? "").slice(0, MAX_LINE + 1);
    for (const line of lines) yield parseLine(line);
  }
  if (rest) yield parseLine(rest);
}

/**
 * The last line that was shown. The API resumes only at whole seconds, so a new response starts
 * with lines that were shown already. They are skipped by position and not by time, because lines
 * may share a timestamp, and those of stdout and stderr may be slightly out of order.
 */
export class LogCursor {
  /** The latest timestamp so far; "" before the first line. */
  latest = "";
  #lastTime = "";
  /** How many lines in a row had that time. */
  #lastCount = 0;

  /** Where to resume: early enough that the response repeats the last line. */
  get sinceTime() {
    const time = this.#lastTime || this.latest;
    return new Date(Date.parse(`${time.slice(0, 19)}Z`) - 1000).toISOString();
  }

  /**
   * Whether a line is from the part of the log that has been read.
   * @param {LogLine} line
   */
  covers(line) {
    return this.latest !== "" && line.time <= this.latest;
  }

  /**
   * Starts a response.
   * @returns {(line: LogLine) => boolean} Tells whether its next line is new, and if so advances.
   */
  resume() {
    const time = this.#lastTime;
    let remaining = this.#lastCount;
    return (line) => {
      if (remaining > 0 && line.time <= this.latest) {
        if (line.time === time) remaining -= 1;
        return false;
      }
      remaining = 0;
      this.#lastCount = line.time === this.#lastTime ? this.#lastCount + 1 : 1;
      this.#lastTime = line.time;
      if (line.time > this.latest) this.latest = line.time;
      return true;
    };
  }
}
