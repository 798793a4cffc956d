// Where the data of pods and PVCs is, and how long it lasts.

import { SERVICE_LABEL } from "../compose/labels.js";

/** @typedef {import("./kinds.js").KubeObject} KubeObject */
/**
 * @typedef {object} Location
 * @property {string} type
 * @property {string} [address] A path or a Docker volume's name.
 * @property {string[]} nodes Empty if unknown, or if it is shared.
 * @property {boolean} [shared] Whether every node reaches it.
 * @property {string} lifetime
 */
/** @typedef {Location & {key: string, name: string, claim?: string, mounts: string[]}} Store */
/** @typedef {{claims: Map<string, KubeObject> | undefined, volumes: Map<string, KubeObject>}} Known PVCs and PVs by name. */

const SELECTED_NODE = "volume.kubernetes.io/selected-node";
const PINNED_PATH = "compose.quorate.dev/pinned-path";
const WITH_POD = "Deleted with the pod";

/**
 * @param {string} path
 * @param {string[]} nodes
 * @returns {Location}
 */
const directory = (path, nodes) => ({ type: "Host path", address: path, nodes, lifetime: "Stays on the node" });

/**
 * @param {{server: string, path: string}} nfs
 * @returns {Location}
 */
const nfsExport = ({ server, path }) => ({ type: "NFS", address: `${server}:${path}`, nodes: [], shared: true, lifetime: "Stays on the server" });

/**
 * @param {KubeObject} volume A PV.
 * @returns {Location}
 */
function volumeLocation({ spec }) {
  if (spec.nfs) return nfsExport(spec.nfs);
  /** @type {any[]} */
  const terms = spec.nodeAffinity?.required?.nodeSelectorTerms ?? [];
  const nodes = terms.flatMap((term) => [...(term.matchExpressions ?? []), ...(term.matchFields ?? [])])
    .flatMap(({ key, operator, values }) => (operator === "In" && ["kubernetes.io/hostname", "metadata.name"].includes(key) ? values : []));
  const path = (spec.hostPath ?? spec.local)?.path;
  if (path) return directory(path, nodes);
  const { driver, volumeHandle, volumeAttributes: options = {} } = spec.csi ?? {};
  const kept = spec.persistentVolumeReclaimPolicy !== "Delete" || options["option.device"];
  const type = driver?.endsWith("docker.quorate.dev") ? "Docker volume" : "Volume";
  return { type, address: volumeHandle, nodes, shared: options.shared === "true", lifetime: kept ? "Outlives its PVC" : "Deleted with its PVC" };
}

/**
 * @param {string} name A PVC's.
 * @param {Known} known
 * @returns {Location}
 */
function claimLocation(name, { claims, volumes }) {
  const claim = claims?.get(name);
  if (!claim) return { type: claims ? "The PVC does not exist" : "PVC", nodes: [], lifetime: "" };
  const { annotations = {} } = claim.metadata;
  // A viewer of one namespace cannot read PVs. The PVC names the node, which only the default class binds it to.
  const nodes = claim.spec.storageClassName === "local" && annotations[SELECTED_NODE] ? [annotations[SELECTED_NODE]] : [];
  if (annotations[PINNED_PATH]) return directory(annotations[PINNED_PATH], nodes);
  const volume = volumes.get(claim.spec.volumeName);
  if (volume) return volumeLocation(volume);
  if (!claim.spec.volumeName) return { type: "Not provisioned yet", nodes, lifetime: "" };
  return { type: "PersistentVolume", address: claim.spec.volumeName, nodes, lifetime: "Outlives the pod" };
}

/** @param {Location} location */
const pathKey = ({ address, nodes }) => `${nodes} ${address}`;

/**
 * A Compose project's pin is presented as the directory that it stands for.
 * @param {string} name A PVC's.
 * @param {Known} known
 * @returns {Store}
 */
export function claimStore(name, known) {
  const location = claimLocation(name, known);
  const isPin = known.claims?.get(name)?.metadata.annotations?.[PINNED_PATH];
  return { ...location, key: isPin ? pathKey(location) : name, name, claim: name, mounts: [] };
}

/**
 * @param {KubeObject} pod
 * @param {any} volume One of its spec.
 * @param {Known} known
 * @returns {Store | undefined} Nothing for a volume whose content comes from the API.
 */
function volumeStore({ metadata, spec }, { name, persistentVolumeClaim, ephemeral, hostPath, nfs, emptyDir }, known) {
  const nodes = spec.nodeName ? [spec.nodeName] : [];
  /** @type {(location: Location, key?: string) => Store} */
  const store = (location, key = pathKey(location)) => ({ ...location, key, name, mounts: [] });
  if (persistentVolumeClaim) return claimStore(persistentVolumeClaim.claimName, known);
  if (ephemeral) return { ...claimStore(`${metadata.name}-${name}`, known), lifetime: WITH_POD };
  if (hostPath) return store(directory(hostPath.path, nodes));
  if (nfs) return store(nfsExport(nfs));
  const type = emptyDir?.medium === "Memory" ? "Memory" : "Temporary directory";
  return emptyDir && store({ type, nodes, lifetime: WITH_POD }, `${metadata.uid} ${name}`);
}

/**
 * What a pod mounts, including the volumes that its images declare.
 * @param {KubeObject} pod
 * @param {Known} known
 * @param {boolean} withService Whether a mount starts with its Compose service.
 * @returns {Store[]}
 */
export function podStores(pod, known, withService) {
  const { metadata, spec, status } = pod;
  const prefix = withService ? `${metadata.labels?.[SERVICE_LABEL] ?? metadata.name}:` : "";
  const describe = (/** @type {any} */ { mountPath, readOnly }) => `${prefix}${mountPath}${readOnly ? " (read-only)" : ""}`;
  const mountsIn = (/** @type {any[]} */ ...lists) => lists.flat().flatMap((container) => container?.volumeMounts ?? []);
  const mounts = mountsIn(spec.initContainers, spec.containers);
  /** @type {any[]} */
  const volumes = spec.volumes ?? [];
  const declared = volumes.flatMap((volume) => {
    const own = mounts.filter(({ name }) => name === volume.name).map(describe);
    const store = own.length > 0 && volumeStore(pod, volume, known);
    return store ? { ...store, mounts: own } : [];
  });
  const lifetime = metadata.annotations?.["quorate.dev/keep-image-volumes"] === "true" ? "Outlives the pod" : WITH_POD;
  const ofImages = mountsIn(status?.initContainerStatuses, status?.containerStatuses)
    .filter((mount) => !volumes.some(({ name }) => name === mount.name))
    .map((mount) => ({ key: mount.name, name: "VOLUME of the image", type: "Docker volume", address: mount.name, nodes: [spec.nodeName], lifetime, mounts: [describe(mount)] }));
  return [...declared, ...ofImages];
}

/**
 * One entry for each store, with the mounts of all.
 * @param {Store[]} stores
 */
export function mergeStores(stores) {
  /** @type {Map<string, Store>} */
  const merged = new Map();
  for (const store of stores) {
    const first = merged.get(store.key) ?? store;
    merged.set(store.key, { ...first, mounts: [...new Set([...first.mounts, ...store.mounts])] });
  }
  return [...merged.values()];
}
