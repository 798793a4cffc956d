//! The field table: a verdict for every field that a pod spec or a Service spec can contain.

use std::net::Ipv6Addr;

use super::Verdict::{Blocked, Conditional, Honoured, Ignored, Refused};
use super::When::{If, Is, IsNot, Set};
use super::{Rule, Site, Type, Verdict, When};

const NO_CLAIMS: &str =
    "dynamic resource allocation is not served; request extended resources instead";
const NO_OWNER: &str = "use the pod annotation quorate.dev/volume-owners, fsGroup or the file mode";
const NOT_EPHEMERAL: &str = "cannot be set for an Ephemeral Container";

const SELINUX: Rule = rule(
    "seLinuxOptions",
    Set,
    Conditional,
    "applied if Docker uses SELinux; on other nodes the container starts with a Warning event",
);
const APPARMOR: Rule = rule(
    "appArmorProfile",
    Set,
    Conditional,
    "any type but Unconfined needs AppArmor on the node, and Localhost a loaded profile",
);
const WINDOWS: Rule =
    rule("windowsOptions", Set, Ignored, "nodes run only Linux pods; remove the field");
const DEVICES: Rule =
    rule("volumeDevices", Set, Conditional, "needs a CSI volume with the volumeMode Block");

/// Every type that is reachable from `PodSpec` or `ServiceSpec`, except through a field that is
/// refused or warned of whatever its value.
#[rustfmt::skip]
pub static TABLE: &[Type] = &[
    entry("PodSpec",
        "activeDeadlineSeconds affinity automountServiceAccountToken containers dnsConfig \
         dnsPolicy enableServiceLinks ephemeralContainers hostAliases hostIPC hostNetwork hostPID \
         hostname hostnameOverride imagePullSecrets initContainers nodeName nodeSelector os \
         overhead preemptionPolicy priority priorityClassName readinessGates restartPolicy \
         schedulingGates securityContext serviceAccount serviceAccountName setHostnameAsFQDN \
         shareProcessNamespace subdomain terminationGracePeriodSeconds tolerations \
         topologySpreadConstraints volumes", &[
        rule("hostUsers", Is("false"), Blocked,
            "user namespaces are not supported; remove the field"),
        rule("resourceClaims", Set, Blocked, NO_CLAIMS),
        rule("evictionResponders", Set, Ignored,
            "evictions wait for no responder; use a PodDisruptionBudget or a preStop hook"),
        rule("schedulingGroup", Set, Ignored,
            "pods are scheduled one by one; use schedulingGates to hold them back"),
        rule("runtimeClassName", Set, Conditional,
            "needs the RuntimeClass, and a node whose Docker has the class's handler"),
        rule("resources", Set, Conditional,
            "limits below the sum of the containers' need an agent that can create cgroups"),
        rule("schedulerName", Set, Honoured,
            "a pod that names another scheduler waits for that scheduler"),
    ]),
    entry("Affinity", "nodeAffinity podAffinity podAntiAffinity", &[]),
    entry("AppArmorProfile", "localhostProfile type", &[]),
    entry("CSIVolumeSource", "driver fsType nodePublishSecretRef readOnly volumeAttributes", &[]),
    entry("Capabilities", "add drop", &[]),
    entry("ConfigMapEnvSource", "name optional", &[]),
    entry("ConfigMapKeySelector", "key name optional", &[]),
    entry("ConfigMapProjection", "items name optional", &[]),
    entry("ConfigMapVolumeSource", "defaultMode items name optional", &[
        rule("defaultUser", Set, Ignored, NO_OWNER),
    ]),
    entry("Container",
        "args command env envFrom image imagePullPolicy lifecycle livenessProbe name ports \
         readinessProbe resizePolicy resources restartPolicy restartPolicyRules securityContext \
         startupProbe stdin stdinOnce terminationMessagePath terminationMessagePolicy tty \
         volumeMounts workingDir", &[
        DEVICES,
    ]),
    entry("ContainerPort", "containerPort hostIP hostPort name", &[
        rule("protocol", If("`SCTP` with a `hostPort`, without `hostNetwork`", is_sctp_host_port),
            Refused,
            "SCTP is not supported for host ports; use TCP or UDP, or set `hostNetwork: true`"),
    ]),
    entry("ContainerResizePolicy", "resourceName restartPolicy", &[]),
    entry("ContainerRestartRule", "exitCodes", &[
        rule("action", IsNot("Restart"), Ignored,
            "containers are restarted only one by one; use Restart"),
    ]),
    entry("ContainerRestartRuleOnExitCodes", "operator values", &[]),
    entry("DownwardAPIProjection", "items", &[]),
    entry("DownwardAPIVolumeFile", "fieldRef mode path resourceFieldRef", &[
        rule("user", Set, Ignored, NO_OWNER),
    ]),
    entry("DownwardAPIVolumeSource", "defaultMode items", &[
        rule("defaultUser", Set, Ignored, NO_OWNER),
    ]),
    entry("EmptyDirVolumeSource", "mode sizeLimit", &[
        rule("medium", IsNot("Memory"), Ignored,
            "the volume is on disk; use Memory, or remove the field"),
    ]),
    entry("EnvFromSource", "configMapRef prefix secretRef", &[]),
    entry("EnvVar", "name value valueFrom", &[]),
    entry("EnvVarSource", "configMapKeyRef fieldRef resourceFieldRef secretKeyRef", &[
        rule("fileKeyRef", Set, Blocked,
            "variables cannot be read from files; use configMapKeyRef or secretKeyRef"),
    ]),
    entry("EphemeralContainer",
        "args command env envFrom image imagePullPolicy name securityContext stdin stdinOnce \
         targetContainerName terminationMessagePath terminationMessagePolicy tty volumeMounts \
         workingDir", &[
        rule("lifecycle livenessProbe ports readinessProbe resizePolicy restartPolicy \
             restartPolicyRules startupProbe", Set, Refused, NOT_EPHEMERAL),
        rule("resources", If("not empty", is_not_empty), Refused, NOT_EPHEMERAL),
        DEVICES,
    ]),
    entry("EphemeralVolumeSource", "volumeClaimTemplate", &[]),
    entry("ExecAction", "command", &[]),
    entry("GRPCAction", "port service", &[
        rule("mode", IsNot("Plaintext"), Ignored,
            "gRPC probes connect without TLS; use a plaintext port or an exec probe"),
    ]),
    entry("HTTPGetAction", "host httpHeaders path port scheme", &[
        rule("protocol", IsNot("HTTP1"), Ignored,
            "probes and hooks use HTTP/1.1; serve that too, or use a grpc or exec probe"),
    ]),
    entry("HTTPHeader", "name value", &[]),
    entry("HostAlias", "hostnames ip", &[]),
    entry("HostPathVolumeSource", "path type", &[]),
    entry("KeyToPath", "key mode path", &[
        rule("user", Set, Ignored, NO_OWNER),
    ]),
    entry("LabelSelector", "matchExpressions matchLabels", &[]),
    entry("LabelSelectorRequirement", "key operator values", &[]),
    entry("Lifecycle", "postStart preStop", &[
        rule("stopSignal", Set, Conditional, "Docker must know the signal"),
    ]),
    entry("LifecycleHandler", "exec httpGet sleep tcpSocket", &[]),
    entry("LocalObjectReference", "name", &[]),
    entry("NFSVolumeSource", "path readOnly server", &[]),
    entry("NodeAffinity",
        "preferredDuringSchedulingIgnoredDuringExecution \
         requiredDuringSchedulingIgnoredDuringExecution", &[]),
    entry("NodeSelector", "nodeSelectorTerms", &[]),
    entry("NodeSelectorRequirement", "key operator values", &[]),
    entry("NodeSelectorTerm", "matchExpressions matchFields", &[]),
    entry("ObjectFieldSelector", "apiVersion fieldPath", &[]),
    entry("ObjectMeta", "annotations labels", &[
        rule("generateName name namespace", Set, Refused,
            "only labels and annotations may be set in a claim template"),
        rule("creationTimestamp deletionGracePeriodSeconds deletionTimestamp finalizers generation \
             managedFields ownerReferences resourceVersion selfLink uid", Set, Ignored,
            "only labels and annotations are copied to the claim; remove the field"),
    ]),
    entry("PersistentVolumeClaimSpec", "storageClassName volumeName", &[
        rule("dataSource dataSourceRef selector", Set, Conditional,
            "needs an existing PersistentVolume or a provisioner other than the built-in one"),
        rule("accessModes", Set, Conditional,
            "ReadWriteMany and ReadOnlyMany need volumes that every node can reach"),
        rule("volumeMode", Is("Block"), Conditional, "needs a CSI driver with block volumes"),
        rule("volumeAttributesClassName", Set, Honoured,
            "applied by CSI drivers; the built-in provisioner ignores it with a Warning event"),
        rule("resources", Set, Honoured,
            "the size selects a volume and counts for quotas, but only CSI drivers enforce it"),
    ]),
    entry("PersistentVolumeClaimTemplate", "metadata spec", &[]),
    entry("PersistentVolumeClaimVolumeSource", "claimName readOnly", &[]),
    entry("PodAffinity",
        "preferredDuringSchedulingIgnoredDuringExecution \
         requiredDuringSchedulingIgnoredDuringExecution", &[]),
    entry("PodAffinityTerm",
        "labelSelector matchLabelKeys mismatchLabelKeys namespaceSelector namespaces topologyKey", &[]),
    entry("PodAntiAffinity",
        "preferredDuringSchedulingIgnoredDuringExecution \
         requiredDuringSchedulingIgnoredDuringExecution", &[]),
    entry("PodDNSConfig", "nameservers options searches", &[]),
    entry("PodDNSConfigOption", "name value", &[]),
    entry("PodOS", "", &[
        rule("name", Is("windows"), Blocked, "nodes run only Linux pods; use linux"),
    ]),
    entry("PodReadinessGate", "conditionType", &[]),
    entry("PodSchedulingGate", "name", &[]),
    entry("PodSecurityContext",
        "fsGroup fsGroupChangePolicy runAsGroup runAsNonRoot runAsUser seccompProfile \
         supplementalGroups sysctls", &[
        APPARMOR,
        SELINUX,
        WINDOWS,
        rule("supplementalGroupsPolicy", Is("Strict"), Blocked,
            "the image's groups cannot be dropped; use Merge"),
        rule("seLinuxChangePolicy", Set, Ignored,
            "the way in which volumes are relabelled cannot be chosen; remove the field"),
    ]),
    entry("PreferredSchedulingTerm", "preference weight", &[]),
    entry("Probe",
        "exec failureThreshold grpc httpGet initialDelaySeconds periodSeconds successThreshold \
         tcpSocket terminationGracePeriodSeconds timeoutSeconds", &[]),
    entry("ProjectedVolumeSource", "defaultMode sources", &[
        rule("defaultUser", Set, Ignored, NO_OWNER),
    ]),
    entry("ResourceFieldSelector", "containerName divisor resource", &[]),
    entry("ResourceRequirements", "", &[
        rule("claims", Set, Blocked, NO_CLAIMS),
        rule("limits requests", Set, Honoured,
            "resources other than cpu, memory and ephemeral-storage count only for scheduling and \
             quotas"),
    ]),
    entry("SELinuxOptions", "level role type user", &[]),
    entry("SeccompProfile", "", &[
        rule("type", Is("Localhost"), Blocked,
            "profiles on the node are not supported; use RuntimeDefault"),
        rule("localhostProfile", Set, Blocked, "profile files are not read; remove the field"),
    ]),
    entry("SecretEnvSource", "name optional", &[]),
    entry("SecretKeySelector", "key name optional", &[]),
    entry("SecretProjection", "items name optional", &[]),
    entry("SecretVolumeSource", "defaultMode items optional secretName", &[
        rule("defaultUser", Set, Ignored, NO_OWNER),
    ]),
    entry("SecurityContext",
        "allowPrivilegeEscalation capabilities privileged readOnlyRootFilesystem runAsGroup \
         runAsNonRoot runAsUser seccompProfile", &[
        APPARMOR,
        SELINUX,
        WINDOWS,
        rule("procMount", Is("Unmasked"), Ignored,
            "/proc stays masked unless the container is privileged; use Default"),
    ]),
    entry("ServiceAccountTokenProjection", "audience expirationSeconds path", &[
        rule("user", Set, Ignored, NO_OWNER),
    ]),
    entry("SleepAction", "seconds", &[]),
    entry("Sysctl", "name value", &[]),
    entry("TCPSocketAction", "host port", &[]),
    entry("Toleration", "effect key operator tolerationSeconds value", &[]),
    entry("TopologySpreadConstraint",
        "labelSelector matchLabelKeys maxSkew minDomains nodeAffinityPolicy nodeTaintsPolicy \
         topologyKey whenUnsatisfiable", &[]),
    entry("TypedLocalObjectReference", "apiGroup kind name", &[]),
    entry("TypedObjectReference", "apiGroup kind name namespace", &[]),
    entry("Volume",
        "configMap downwardAPI emptyDir ephemeral hostPath name persistentVolumeClaim projected \
         secret", &[
        rule("awsElasticBlockStore azureDisk azureFile cephfs cinder fc flexVolume flocker \
             gcePersistentDisk gitRepo glusterfs image iscsi photonPersistentDisk portworxVolume \
             quobyte rbd scaleIO storageos vsphereVolume", Set, Blocked,
            "this volume type is not supported; use a persistentVolumeClaim, nfs, hostPath or \
             emptyDir"),
        rule("csi", Set, Conditional,
            "needs the driver on the node, and a CSIDriver with the lifecycle mode Ephemeral"),
        rule("nfs", Set, Conditional, "needs NFS support in the node's kernel"),
    ]),
    entry("VolumeDevice", "devicePath name", &[]),
    entry("VolumeMount", "mountPath name readOnly", &[
        rule("bindMountOptions", Set, Blocked,
            "Docker cannot set these options; remove the field"),
        rule("recursiveReadOnly", Is("Enabled"), Conditional,
            "needs Docker 25 and Linux 5.12 or later"),
        rule("mountPropagation", Set, Conditional,
            "needs a source on a shared mount; a slave mount is enough for HostToContainer"),
        rule("subPath subPathExpr", Set, Conditional,
            "on nfs and driver volumes, and on those that another container can write to, the \
             agent must be able to mount"),
    ]),
    entry("VolumeProjection", "configMap downwardAPI secret serviceAccountToken", &[
        rule("clusterTrustBundle", Set, Blocked,
            "ClusterTrustBundles are not served; use a ConfigMap"),
        rule("podCertificate", Set, Blocked, "pod certificates are not issued; use a Secret"),
    ]),
    entry("VolumeResourceRequirements", "limits requests", &[]),
    entry("WeightedPodAffinityTerm", "podAffinityTerm weight", &[]),
    entry("ServiceSpec",
        "allocateLoadBalancerNodePorts externalTrafficPolicy healthCheckNodePort \
         internalTrafficPolicy loadBalancerSourceRanges ports publishNotReadyAddresses selector \
         sessionAffinityConfig type", &[
        rule("clusterIP clusterIPs externalIPs loadBalancerIP", If("IPv6", is_ipv6), Refused,
            "this cluster supports only IPv4; use an IPv4 address, or remove this one"),
        rule("ipFamilies", Is("IPv6"), Refused,
            "this cluster supports only IPv4; list only IPv4, or omit the field"),
        rule("ipFamilyPolicy", Is("RequireDualStack"), Refused,
            "this cluster supports only IPv4; use SingleStack or PreferDualStack"),
        rule("trafficDistribution", Set, Ignored,
            "endpoints are chosen regardless of zone; to keep traffic on a node, set \
             internalTrafficPolicy to Local"),
        rule("externalName", If("with another `type`", is_not_external_name), Ignored,
            "it needs the type ExternalName"),
        rule("externalIPs", If("with the type `ExternalName`", is_external_name), Ignored,
            "an ExternalName Service forwards no traffic; use another type"),
        rule("loadBalancerIP", If("with another `type`", is_not_load_balancer), Ignored,
            "it needs the type LoadBalancer"),
        rule("sessionAffinity",
            If("`ClientIP` without a cluster IP", is_affinity_without_address), Ignored,
            "clients of a headless or ExternalName Service connect to endpoints directly; use a \
             cluster IP"),
        rule("sessionAffinity", Is("ClientIP"), Honoured, "kept per node and port"),
        rule("loadBalancerClass", Set, Honoured,
            "the Service is left to the controller of that class"),
    ]),
    entry("ServicePort", "name nodePort port targetPort", &[
        rule("protocol", Is("SCTP"), Refused, "SCTP is not supported; use TCP or UDP"),
        rule("appProtocol", Set, Honoured, "copied to EndpointSlices for ingress controllers"),
    ]),
    entry("SessionAffinityConfig", "clientIP", &[]),
    entry("ClientIPConfig", "timeoutSeconds", &[]),
];

const fn entry(name: &'static str, honoured: &'static str, rules: &'static [Rule]) -> Type {
    Type { name, honoured, rules }
}

const fn rule(fields: &'static str, when: When, verdict: Verdict, note: &'static str) -> Rule {
    Rule { fields, when, verdict, note }
}

fn is_not_empty(site: Site<'_>) -> bool {
    site.value.as_object().is_some_and(|object| !object.is_empty())
}

/// Nodes do not forward SCTP. On the host network nothing is forwarded.
fn is_sctp_host_port(site: Site<'_>) -> bool {
    let published = site.parent["hostPort"].as_i64().is_some_and(|port| port != 0);
    site.value == "SCTP" && published && site.spec["hostNetwork"].as_bool() != Some(true)
}

fn is_ipv6(site: Site<'_>) -> bool {
    site.value.as_str().is_some_and(|address| address.parse::<Ipv6Addr>().is_ok())
}

fn is_external_name(site: Site<'_>) -> bool {
    site.spec["type"] == "ExternalName"
}

fn is_not_external_name(site: Site<'_>) -> bool {
    !is_external_name(site)
}

fn is_not_load_balancer(site: Site<'_>) -> bool {
    site.spec["type"] != "LoadBalancer"
}

fn is_affinity_without_address(site: Site<'_>) -> bool {
    site.value == "ClientIP" && (site.spec["clusterIP"] == "None" || is_external_name(site))
}
