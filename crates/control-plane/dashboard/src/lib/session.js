// The viewer: identity, permissions and the selected namespace.

import { write } from "./http.js";
import { poll, pollList } from "./live.js";

const forever = new AbortController().signal;

/** The viewer's user name. @type {import("./live.js").Source<string>} */
export const viewer = poll(forever, 3_600_000, async () => {
  const review = { apiVersion: "authentication.k8s.io/v1", kind: "SelfSubjectReview" };
  const response = await write("POST", "apis/authentication.k8s.io/v1/selfsubjectreviews", review);
  return (await response.json()).status.userInfo.username;
});

export const namespaces = pollList(forever, 15_000, "api/v1/namespaces");

/** The namespace that lists show; empty for all. */
export const selectedNamespace = () => sessionStorage.getItem("namespace") ?? "";

/** @param {string} namespace */
export const selectNamespace = (namespace) => sessionStorage.setItem("namespace", namespace);

/** The viewer's own namespace, if it is a service account. */
export const homeNamespace = () => /^system:serviceaccount:([^:]+):/.exec(viewer.value ?? "")?.[1];

/**
 * Asks whether the viewer may do something. This only decides which controls are enabled, so the
 * result is yes unless the server has said no.
 * @param {AbortSignal} signal
 * @param {{verb: string, group: string, resource: string, subresource?: string, namespace?: string, name?: string}} resourceAttributes
 * @returns {() => boolean}
 */
export function permission(signal, resourceAttributes) {
  const allowed = poll(signal, 600_000, async () => {
    const review = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectAccessReview", spec: { resourceAttributes } };
    const response = await write("POST", "apis/authorization.k8s.io/v1/selfsubjectaccessreviews", review);
    return Boolean((await response.json()).status.allowed);
  });
  return () => allowed.value !== false;
}
