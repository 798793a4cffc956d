// Client of the Kubernetes remote command protocol: an interactive shell over a WebSocket. The
// first byte of each message is its channel.

import { ApiError, ROOT, request, token } from "../lib/http.js";

const STDIN = 0;
const STDOUT = 1;
const STATUS = 3;
const RESIZE = 4;
const PROTOCOL = "v5.channel.k8s.io";
/** A WebSocket has no Authorization header, so the token travels as a second subprotocol. */
const TOKEN_PROTOCOL_PREFIX = "base64url.bearer.authorization.k8s.io.";
const MAX_MESSAGE_BYTES = 32 * 1024;
const OPEN_TIMEOUT_MS = 20_000;
const SHELL = ["sh", "-c", "export TERM=xterm-256color; command -v bash >/dev/null && exec bash; exec sh"];

function subprotocols() {
  const bearer = token();
  if (!bearer) return [PROTOCOL];
  const encoded = btoa(bearer).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
  return [PROTOCOL, TOKEN_PROTOCOL_PREFIX + encoded];
}

/**
 * @param {{status: string, reason?: string, message?: string, details?: {causes: {message: string}[]}}} status
 */
function describeStatus({ status, reason, message, details }) {
  if (status === "Success") return "The shell exited.";
  if (reason !== "NonZeroExitCode") return message ?? "The shell failed.";
  return `The shell exited with code ${details?.causes[0].message}.`;
}

/**
 * Browsers hide the response to a failed handshake. The same request without the upgrade gets the
 * same refusal, and starts nothing.
 * @param {string} path
 */
async function explainFailure(path) {
  try {
    await request(path, { signal: AbortSignal.timeout(OPEN_TIMEOUT_MS) });
  } catch (error) {
    if (error instanceof ApiError && !error.message.startsWith("Upgrade request required")) {
      return `Failed to open the terminal: ${error.message}`;
    }
  }
  return "Failed to open the terminal. Check that the node is ready, and that any proxy forwards WebSockets.";
}

/**
 * @typedef {object} Listener
 * @property {() => void} opened
 * @property {(text: string) => void} output
 * @property {(reason: string) => void} closed
 */

export class ExecSession {
  #socket;
  #stop = new AbortController();

  /**
   * Starts bash in a container, or sh if it has none.
   * @param {string} podPath
   * @param {string} container
   * @param {Listener} listener
   */
  constructor(podPath, container, listener) {
    const query = new URLSearchParams({ container, stdin: "true", stdout: "true", tty: "true" });
    SHELL.forEach((argument) => query.append("command", argument));
    const path = `${podPath}/exec?${query}`;
    const socket = new WebSocket(location.origin.replace(/^http/, "ws") + ROOT + path, subprotocols());
    this.#socket = socket;
    socket.binaryType = "arraybuffer";
    const { signal } = this.#stop;
    const decoder = new TextDecoder();
    const timer = setTimeout(() => socket.close(), OPEN_TIMEOUT_MS);
    /** @type {string | undefined} */
    let reason;
    const onOpen = () => {
      clearTimeout(timer);
      reason = "The connection was lost, which ends the shell.";
      listener.opened();
    };
    /** @param {MessageEvent<ArrayBuffer>} event */
    const onMessage = ({ data }) => {
      const bytes = new Uint8Array(data);
      const payload = bytes.subarray(1);
      if (bytes[0] === STDOUT) listener.output(decoder.decode(payload, { stream: true }));
      if (bytes[0] === STATUS) reason = describeStatus(JSON.parse(new TextDecoder().decode(payload)));
    };
    const onClose = async () => {
      clearTimeout(timer);
      reason ??= await explainFailure(path);
      if (!signal.aborted) listener.closed(reason);
    };
    socket.addEventListener("open", onOpen, { signal });
    socket.addEventListener("message", onMessage, { signal });
    socket.addEventListener("close", onClose, { signal });
  }

  /** @param {string} text */
  write(text) {
    const bytes = new TextEncoder().encode(text);
    for (let start = 0; start < bytes.length; start += MAX_MESSAGE_BYTES) {
      this.#send(STDIN, bytes.subarray(start, start + MAX_MESSAGE_BYTES));
    }
  }

  /**
   * @param {number} columns
   * @param {number} rows
   */
  resize(columns, rows) {
    this.#send(RESIZE, new TextEncoder().encode(JSON.stringify({ Width: columns, Height: rows })));
  }

  /** Ends the shell without telling the listener. */
  close() {
    this.#stop.abort();
    this.#socket.close();
  }

  /**
   * @param {number} channel
   * @param {Uint8Array} payload
   */
  #send(channel, payload) {
    if (this.#socket.readyState === WebSocket.OPEN) this.#socket.send(Uint8Array.of(channel, ...payload));
  }
}
