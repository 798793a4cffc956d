// Requests to the API. The page's address may lead to any master (`quorate proxy`, a load
// balancer), so a read that fails without a response is retried: it then reaches another master.

/** Path prefix of the API; the page is in `ui/` below it. */
export const ROOT = location.pathname.replace(/ui\/[^/]*$/, "");
/** Delay before a retry. An election is usually over sooner. */
export const RETRY_MS = 300;
/** Longer than the server's own deadline for a read. */
const READ_TIMEOUT_MS = 15_000;
/** Longer than the server's own deadline for a write that calls webhooks. */
const WRITE_TIMEOUT_MS = 65_000;
/** Dispatched on `window` when a request is answered with 401. */
export const UNAUTHORIZED = "quorate-unauthorized";

/** The bearer token of this browser tab, if the viewer has entered one. */
export const token = () => sessionStorage.getItem("token");

/** A response with an error status. */
export class ApiError extends Error {
  /**
   * @param {number} code
   * @param {string} message
   */
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

/**
 * @param {unknown} error
 * @param {number} code
 */
export const hasCode = (error, code) => error instanceof ApiError && error.code === code;

/**
 * Whether another attempt may succeed.
 * @param {unknown} error
 */
export const isTransient = (error) => !(error instanceof ApiError) || [429, 500, 502, 503, 504].includes(error.code);

/**
 * Resolves after `ms`, or as soon as `signal` aborts.
 * @param {number} ms
 * @param {AbortSignal} [signal]
 * @returns {Promise<void>}
 */
export function sleep(ms, signal) {
  return new Promise((resolve) => {
    const done = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", done);
      resolve();
    };
    const timer = setTimeout(done, signal?.aborted ? 0 : ms);
    signal?.addEventListener("abort", done);
  });
}

/** @param {Response} response */
async function errorMessage(response) {
  const text = await response.text();
  try {
    return String(JSON.parse(text).message || text);
  } catch {
    return text.trim() || `HTTP ${response.status}`;
  }
}

/**
 * One attempt. Throws `ApiError` for an error status, and another error if there is no response.
 * @param {string} path Relative to `ROOT`.
 * @param {RequestInit} [init]
 */
export async function request(path, init = {}) {
  const headers = new Headers(init.headers);
  if (!headers.has("Accept")) headers.set("Accept", "application/json");
  if (token()) headers.set("Authorization", `Bearer ${token()}`);
  // Without the cache, requests for one URL do not queue behind each other.
  const response = await fetch(ROOT + path, { cache: "no-store", ...init, headers });
  if (response.status === 401) window.dispatchEvent(new Event(UNAUTHORIZED));
  if (!response.ok) throw new ApiError(response.status, await errorMessage(response));
  return response;
}

/**
 * One attempt at a GET, with a timeout. JSON is parsed, anything else returned as text.
 * @param {string} path
 * @param {{signal?: AbortSignal, accept?: string, timeoutMs?: number}} [options]
 * @returns {Promise<any>}
 */
export async function read(path, { signal, accept = "application/json", timeoutMs = READ_TIMEOUT_MS } = {}) {
  const limit = AbortSignal.any([AbortSignal.timeout(timeoutMs), ...(signal ? [signal] : [])]);
  const response = await request(path, { signal: limit, headers: { Accept: accept } });
  return accept.startsWith("application/json") ? response.json() : response.text();
}

/**
 * Reads JSON, and retries transient failures until `signal` aborts.
 * @param {string} path
 * @param {{signal?: AbortSignal}} [options]
 * @returns {Promise<any>}
 */
export async function getJson(path, { signal } = {}) {
  for (;;) {
    try {
      return await read(path, { signal });
    } catch (error) {
      if (signal?.aborted || !isTransient(error)) throw error;
      await sleep(RETRY_MS, signal);
    }
  }
}

/**
 * Sends a write. It is never retried: without a response its outcome is unknown.
 * @param {string} method
 * @param {string} path
 * @param {string | object} body Text, or a value to send as JSON.
 * @param {string} [type]
 */
export function write(method, path, body, type = "application/json") {
  return request(path, {
    method,
    body: typeof body === "string" ? body : JSON.stringify(body),
    headers: { "Content-Type": type },
    signal: AbortSignal.timeout(WRITE_TIMEOUT_MS),
  });
}

/**
 * What to tell the viewer about a failed write.
 * @param {unknown} error
 */
export function writeFailure(error) {
  if (error instanceof ApiError && error.code !== 502) return error.message;
  return "Connection lost: the change may or may not have been applied. Check before retrying.";
}

/**
 * The texts of a response's `Warning` headers.
 * @param {Response} response
 */
export function warnings(response) {
  const quoted = (response.headers.get("Warning") ?? "").matchAll(/299 - "((?:[^"\\]|\\.)*)"/g);
  return [...quoted].map((match) => match[1].replace(/\\(.)/g, "$1"));
}

/**
 * The complete lines of a streamed response.
 * @param {Response} response
 * @returns {AsyncGenerator<string>}
 */
export async function* lines(response) {
  if (!response.body) return;
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      const parts = (rest + value).split("\n");
      rest = parts.pop() ?? "";
      yield* parts;
    }
  } finally {
    // Frees the connection if the caller stops early. It rejects if the stream has already failed.
    reader.cancel().catch(() => undefined);
  }
}

/**
 * `path` with more query parameters; empty ones are left out.
 * @param {string} path
 * @param {Record<string, string | undefined>} parameters
 */
export function withQuery(path, parameters) {
  const [base, search] = path.split("?");
  const query = new URLSearchParams(search);
  for (const [name, value] of Object.entries(parameters)) if (value) query.set(name, value);
  return query.size ? `${base}?${query}` : base;
}

/**
 * The path of a read that the master serves from its cache, which needs no quorum.
 * @param {string} path
 */
export const cached = (path) => withQuery(path, { resourceVersion: "0" });
