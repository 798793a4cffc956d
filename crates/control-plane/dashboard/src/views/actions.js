// The buttons that change an object.

import { openDialog, reportSuccess, toast } from "../components/dialogs.js";
import { h } from "../lib/dom.js";
import { write, writeFailure } from "../lib/http.js";

/** @typedef {import("./object.js").Subject} Subject */

const SCALABLE = ["deployments.apps", "statefulsets.apps", "replicasets.apps", "replicationcontrollers"];
const RESTARTABLE = ["deployments.apps", "statefulsets.apps", "daemonsets.apps"];
/** A boolean field of the spec, and the labels of the actions that set and clear it. @type {Record<string, string[] | undefined>} */
const SWITCHES = {
  nodes: ["unschedulable", "Cordon", "Uncordon"],
  "deployments.apps": ["paused", "Pause", "Resume"],
  "cronjobs.batch": ["suspend", "Suspend", "Resume"],
};
export const PAUSED = "The rollout is paused; resume it first";
export const NOT_ALLOWED = "You do not have permission to do this";

/**
 * @param {string} label
 * @param {string | false} obstacle Why the button is disabled.
 * @param {() => unknown} onclick
 * @param {string} [style]
 */
export const actionButton = (label, obstacle, onclick, style) =>
  h("button", { onclick, disabled: Boolean(obstacle), title: obstacle, class: style }, label);

/**
 * @param {Subject} subject
 * @param {object} spec
 * @param {string} done
 */
async function patchSpec({ path }, spec, done) {
  reportSuccess(await write("PATCH", path, { spec }, "application/merge-patch+json"), done);
}

/** @param {Subject} subject */
function scale(subject) {
  const { metadata: { name }, spec } = subject.object();
  openDialog({
    title: `Scale ${name}`,
    body: h("label", {}, "Replicas", h("input", { name: "replicas", type: "number", min: 0, max: 2 ** 31 - 1, required: true, value: spec.replicas })),
    confirm: "Scale",
    submit: (form) => patchSpec(subject, { replicas: Number(form.get("replicas")) }, `Scaled ${name} to ${form.get("replicas")}.`),
  });
}

/** @param {Subject} subject */
function restart(subject) {
  const { name } = subject.object().metadata;
  const template = () => ({ metadata: { annotations: { "kubectl.kubernetes.io/restartedAt": new Date().toISOString() } } });
  openDialog({
    title: `Restart ${name}?`,
    body: h("p", {}, "Its pods are replaced according to its update strategy."),
    confirm: "Restart",
    submit: () => patchSpec(subject, { template: template() }, `Restarting ${name}.`),
  });
}

/** @param {Subject} subject */
function remove({ kind, path, object }) {
  const { name, uid } = object().metadata;
  // The precondition spares an object that has taken the name since the viewer looked.
  const options = { apiVersion: "v1", kind: "DeleteOptions", propagationPolicy: "Background", preconditions: { uid } };
  const scope = kind.id === "namespaces" ? "everything in it" : "the objects that it owns";
  openDialog({
    title: `Delete ${name}?`,
    body: h("p", {}, `This deletes the ${kind.kind} and ${scope}. It cannot be undone.`),
    confirm: "Delete",
    danger: true,
    submit: async () => reportSuccess(await write("DELETE", path, options), `Deleting ${name}.`),
  });
}

/** @param {Subject} subject */
export function actionButtons(subject) {
  const { kind, may } = subject;
  const { metadata, spec } = subject.object();
  const cannotPatch = !may.patch() && NOT_ALLOWED;
  const [field, set, clear] = SWITCHES[kind.id] ?? [];
  const toggle = () =>
    patchSpec(subject, { [field]: spec?.[field] ? null : true }, `Updated ${metadata.name}.`).catch((error) => toast(writeFailure(error), "bad"));
  return [
    SCALABLE.includes(kind.id) && actionButton("Scale", cannotPatch, () => scale(subject)),
    RESTARTABLE.includes(kind.id) && actionButton("Restart", cannotPatch || (spec.paused && PAUSED), () => restart(subject)),
    field && actionButton(spec?.[field] ? clear : set, cannotPatch, toggle),
    actionButton("Delete", !may.delete() && NOT_ALLOWED, () => remove(subject), "danger"),
  ];
}
