// Rollout history of a Deployment, StatefulSet or DaemonSet, and rolling back.

import { openDialog, reportSuccess } from "../components/dialogs.js";
import { ago, badge, card, empty, loaded, muted, stack, table } from "../components/widgets.js";
import { h } from "../lib/dom.js";
import { selectorText } from "../lib/format.js";
import { withQuery, write } from "../lib/http.js";
import { collection } from "../lib/kinds.js";
import { draw, pollList } from "../lib/live.js";
import { NOT_ALLOWED, PAUSED, actionButton } from "./actions.js";

/** @typedef {import("../lib/kinds.js").KubeObject} KubeObject */
/** @typedef {{number: number, created: string, cause?: string, template: any}} Revision */

const REVISION = "deployment.kubernetes.io/revision";
const CAUSE = "kubernetes.io/change-cause";
const MAX_CHANGES = 8;

/** @param {import("../lib/kinds.js").Kind} kind */
export const hasHistory = ({ id }) => ["deployments.apps", "statefulsets.apps", "daemonsets.apps"].includes(id);

/**
 * @param {KubeObject} record A ReplicaSet or a ControllerRevision.
 * @returns {Revision}
 */
function revisionOf({ metadata, spec, data, revision }) {
  const template = structuredClone((spec ?? data?.spec)?.template ?? {});
  delete template.$patch;
  delete template.metadata?.labels?.["pod-template-hash"];
  const number = Number(revision ?? metadata.annotations?.[REVISION]);
  return { number, created: metadata.creationTimestamp, cause: metadata.annotations?.[CAUSE], template };
}

/**
 * The scalars of a value with their paths. List items are identified by name if they have one.
 * @param {any} value
 * @param {string} path
 * @returns {[string, string][]}
 */
function flatten(value, path = "") {
  if (value === null) return [];
  if (typeof value !== "object") return [[path.replace(/^\.(spec\.)?/, ""), String(value)]];
  if (Array.isArray(value)) return value.flatMap((item, at) => flatten(item, `${path}[${item?.name ?? at}]`));
  return Object.entries(value).flatMap(([key, item]) => flatten(item, `${path}.${key}`));
}

/**
 * The differences between two pod templates.
 * @param {unknown} from
 * @param {unknown} to
 */
function changes(from, to) {
  const [before, after] = [new Map(flatten(from)), new Map(flatten(to))];
  const paths = [...new Set([...before.keys(), ...after.keys()])].filter((path) => before.get(path) !== after.get(path));
  const shown = paths.slice(0, MAX_CHANGES).map((path) => h("code", { class: "prose" },
    muted(`${path} `), before.has(path) && h("del", {}, before.get(path)), " ", after.has(path) && h("ins", {}, after.get(path))));
  return stack([...shown, ...(paths.length > MAX_CHANGES ? [muted(`and ${paths.length - MAX_CHANGES} more`)] : [])]);
}

/**
 * Does what `kubectl rollout undo --to-revision` does.
 * @param {import("./object.js").Subject} subject
 * @param {Revision} revision
 */
function undo({ kind, path, object }, { number, template, cause }) {
  const { name, uid } = object().metadata;
  const submit = async () => {
    const patch = [{ op: "test", path: "/metadata/uid", value: uid }, { op: "replace", path: "/spec/template", value: template }];
    if (kind.id === "deployments.apps") {
      // The controller copies the Deployment's cause to the ReplicaSet, which must keep its own.
      patch.push({ op: "add", path: "/metadata/annotations", value: { ...object().metadata.annotations, [CAUSE]: cause } });
    }
    reportSuccess(await write("PATCH", path, patch, "application/json-patch+json"), `Rolling ${name} back to revision ${number}.`);
  };
  const difference = h("div");
  const dialog = openDialog({
    title: `Roll ${name} back to revision ${number}?`,
    body: [h("p", {}, "The pod template changes as follows:"), difference],
    confirm: "Roll back",
    submit,
  });
  // The workload is polled apart from its revisions, so it can be older than the table.
  const closed = new AbortController();
  dialog.addEventListener("close", () => closed.abort());
  draw(closed.signal, difference, () => changes(object().spec.template, template));
}

/** @type {import("./object.js").Tab} */
export function historyTab(body, subject, signal) {
  const { metadata: { namespace, uid }, spec } = subject.object();
  const path = collection("apis/apps/v1", subject.kind.id === "deployments.apps" ? "replicasets" : "controllerrevisions", namespace);
  const records = pollList(signal, 2000, withQuery(path, { labelSelector: selectorText(spec.selector) }));

  /** @param {KubeObject[]} items */
  const content = (items) => {
    const owned = items.filter(({ metadata }) => metadata.ownerReferences?.some((owner) => owner.uid === uid));
    const revisions = owned.map(revisionOf).filter(({ number }) => number > 0).sort((a, b) => b.number - a.number);
    if (!revisions.length) return empty("No revisions yet.");
    const obstacle = (!subject.may.patch() && NOT_ALLOWED) || (subject.object().spec.paused && PAUSED);
    return table(["Revision", "Created", "Cause", "Changes", "Action"], revisions.map((revision, at) => {
      const older = revisions[at + 1];
      const images = (revision.template.spec?.containers ?? []).map((/** @type {any} */ { image }) => h("code", {}, image));
      const cells = [
        h("strong", {}, `#${revision.number}`),
        ago(revision.created),
        revision.cause ? h("span", { class: "prose" }, revision.cause) : muted("–"),
        older ? changes(older.template, revision.template) : stack(images),
        at === 0 ? badge({ text: "Current", tone: "accent" }) : actionButton("Roll back", obstacle, () => undo(subject, revision)),
      ];
      return { key: String(revision.number), cells };
    }));
  };
  draw(signal, body, () => card("Rollout history", loaded(records, content)));
}
