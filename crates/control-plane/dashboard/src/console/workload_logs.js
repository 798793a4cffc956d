// The Logs tab of a workload or a Compose project: the lines of all its pods, in order of time.

import { h, render } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { isTransient } from "../lib/http.js";
import { collection } from "../lib/kinds.js";
import { onRedraw, poll, watchTable } from "../lib/live.js";
import { messageOf } from "./containers.js";
import { LogMerge, MAX_CONTAINERS, targetsOf } from "./log_merge.js";
import { LogPanel } from "./log_panel.js";

const ROUND_MS = 2000;

/**
 * @param {number} count Containers that have a log.
 * @param {string[]} problems
 */
function statusText(count, problems) {
  if (!count) return "No container has started.";
  const which = count > MAX_CONTAINERS ? `the newest ${MAX_CONTAINERS} of ${count} containers` : plural(count, "container");
  const more = problems.length > 1 ? ` (and ${problems.length - 1} more)` : "";
  return `Following ${which}${problems.length ? `. Failed to read ${problems[0]}${more}` : ""}`;
}

/**
 * Shows the logs of the pods that a selector matches.
 * @param {HTMLElement} parent
 * @param {string | undefined} namespace
 * @param {string} labelSelector
 * @param {AbortSignal} signal
 */
export function showWorkloadLogs(parent, namespace, labelSelector, signal) {
  const pods = watchTable(signal, collection("api/v1", "pods", namespace), { labelSelector, includeObject: "Object" });
  const targets = () => targetsOf([...(pods.value?.rows.values() ?? [])].map(({ object }) => object));
  const picker = h("select", { "aria-label": "Container", onchange: () => follow() });
  const panel = new LogPanel(parent.appendChild(h("div", { class: "console" })), { picker });
  /** @type {AbortController | undefined} */
  let reading;

  function follow() {
    reading?.abort();
    const stop = (reading = new AbortController());
    const until = AbortSignal.any([signal, stop.signal]);
    const merge = new LogMerge(until);
    panel.view.clear();
    poll(until, ROUND_MS, async () => {
      const chosen = targets().filter(({ container }) => !picker.value || container === picker.value);
      try {
        const { lines, problems } = await merge.round(chosen);
        until.throwIfAborted();
        for (const line of lines) {
          if (line.isEvent) panel.view.addEvent(`${line.source}: ${line.text}`);
          else panel.view.addLine(line, line.source);
        }
        render(panel.status, statusText(chosen.length, problems));
      } catch (error) {
        if (!until.aborted) render(panel.status, messageOf(error));
        stop.abort();
      }
    });
  }

  onRedraw(signal, () => {
    // The chosen name stays on offer while its pod is being replaced.
    const names = [...new Set(["", picker.value, ...targets().map(({ container }) => container)])].sort();
    render(picker, names.map((name) => h("option", { value: name, "data-key": name }, name || "All containers")));
    if (pods.value && !reading) follow();
    if (!pods.value && pods.error && !isTransient(pods.error)) render(panel.status, messageOf(pods.error));
  });
}
