// The Releases tab of a Compose project.

import { ago, badge, card, empty, link, loaded, muted, stack, table } from "../components/widgets.js";
import { h } from "../lib/dom.js";
import { withQuery } from "../lib/http.js";
import { collection } from "../lib/kinds.js";
import { draw, pollList } from "../lib/live.js";

/** @typedef {import("../lib/kinds.js").KubeObject} KubeObject */

const POLL_MS = 5000;
/** @type {Record<string, import("../lib/health.js").Tone>} */
const TONES = { Succeeded: "good", Failed: "bad", Cancelled: "neutral" };

/**
 * A release that waits for its turn has no number yet.
 * @param {KubeObject} release
 * @returns {number}
 */
const rank = ({ status }) => status.number || (status.phase === "Pending" ? Number.MAX_SAFE_INTEGER : 0);

/** @param {KubeObject} release */
function releaseRow({ metadata, spec, status }) {
  const command = `quorate compose -p ${spec.project} -n ${metadata.namespace} `;
  const error = String(status.error ?? "").replace(/quorate compose (?!-)/g, command);
  const notes = [
    status.adopted && "Found running",
    spec.rollbackTo && `Rollback to ${spec.rollbackTo}`,
    // Indented lines quote logs, which the release's own page has.
    ...error.split("\n").filter((line) => !line.startsWith(" ")),
  ];
  const cells = [
    link("releases.quorate.dev", metadata.namespace, metadata.name, String(status.number || metadata.name)),
    badge({ text: status.phase, tone: TONES[status.phase] ?? "warn" }),
    ago(metadata.creationTimestamp),
    status.user,
    spec.commit && h("code", {}, spec.commit),
    h("div", { class: "prose" }, stack(notes.filter(Boolean))),
  ];
  return { key: metadata.uid, cells };
}

/** @param {KubeObject[]} releases */
function releaseTable(releases) {
  if (!releases.length) return empty("The project has no releases. Deploys are recorded from cluster version 4.");
  const sorted = [...releases].sort((a, b) => rank(b) - rank(a));
  return table(["Release", "Outcome", "Created", "User", "Commit", "Note"], sorted.map(releaseRow));
}

/**
 * @param {HTMLElement} body
 * @param {{namespace: string, name: string}} project
 * @param {AbortSignal} signal
 */
export function showReleases(body, { namespace, name }, signal) {
  const path = withQuery(collection("apis/quorate.dev/v1", "releases", namespace), { fieldSelector: `spec.project=${name}` });
  const releases = pollList(signal, POLL_MS, path);
  draw(signal, body, () => card("Releases", loaded(releases, releaseTable), {
    aside: muted("To go back: ", h("code", { class: "prose" }, `quorate compose rollback NUMBER -p ${name} -n ${namespace}`)),
  }));
}
