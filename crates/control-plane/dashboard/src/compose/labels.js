// What `quorate compose` puts on a project's objects (compose/src/translate/application.rs).

export const PROJECT_LABEL = "compose.quorate.dev/project";
export const SERVICE_LABEL = "compose.quorate.dev/service";
const SERVICE_NAME_ANNOTATION = "compose.quorate.dev/service-name";
const IMAGE_NAME_ANNOTATION = "compose.quorate.dev/image-name";

/**
 * A workload's service, as the Compose file spells it.
 * @param {import("../lib/kinds.js").KubeObject} workload
 * @returns {string}
 */
export const serviceName = ({ metadata, spec }) => spec.template?.metadata?.annotations?.[SERVICE_NAME_ANNOTATION] ?? metadata.name;

/**
 * A workload's image, without the digest or the ID that pins it.
 * @param {import("../lib/kinds.js").KubeObject} workload
 * @returns {string}
 */
export function imageName({ spec: { template } }) {
  const { image } = template.spec.containers[0];
  const name = image.startsWith("sha256:") && template.metadata?.annotations?.[IMAGE_NAME_ANNOTATION];
  return name || image.replace(/@sha256:\w+$/, "");
}
