# Creations of an object of the corpus with one field set to each of the values.
- object: CronJob/report
  field: /spec/schedule
  values: ["*/5 * * * *", "5/10 * * * *", "0 0 ? * MON-FRI", "0 0 1 jan,Jul *", "0 0 31 2 *", "1-10/3 * * * *",
           "@hourly", "@midnight", "@annually", "@every 90m", "@every 1h30m", "@every", "@reboot", "* * * *",
           "* * * * * *", "60 * * * *", "0 24 * * *", "0 0 0 * *", "0 0 * 13 *", "0 0 * * 7", "0 0 L * *",
           "0 0 15W * *", "0 0 * * 1#2", "10-5 * * * *", "*/0 * * * *", "TZ=UTC 0 0 * * *", " 0  0 * * * "]
- {object: CronJob/report, field: /spec/timeZone, values: [UTC, Local, Etc/GMT+1, Mars/Olympus]}
- object: Pod/host
  field: /spec/containers/0/resources/limits/memory
  values: ["0.5", 1024Mi, 1.5Gi, "1e3", 1000k, "+1", "-1", 1K, 1mi, 1 Gi, .5Gi, 100u, 0.5, "0"]
- object: Pod/host
  field: /spec/containers/0/resources
  values:
    - {requests: {cpu: "2"}, limits: {cpu: "1"}}
    - {limits: {gpu: "1"}}
    - {limits: {example.com/gpu: 500m}}
    - {requests: {example.com/gpu: "1"}}
    - {limits: {hugepages-2Mi: 2Mi}}
    - {limits: {cpu: "1", hugepages-2Mi: 3Mi}}
    - {limits: {kubernetes.io/other: "1"}}
    - {claims: [{name: absent}]}
- object: Pod/env
  field: /spec/containers/0/env/0
  values:
    - {name: my.var-1, value: a}
    - {name: 1 odd name, value: a}
    - {name: A=B, value: a}
    - {name: A, value: a, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: A, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}}
    - {name: A, valueFrom: {fieldRef: {fieldPath: metadata.labels}}}
    - {name: A, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}
    - {name: A, valueFrom: {fieldRef: {fieldPath: status.phase}}}
    - {name: A, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 3Mi}}}
    - {name: A, valueFrom: {fieldRef: {fieldPath: spec.nodeName}, secretKeyRef: {name: a, key: b}}}
- object: Pod/host
  field: /spec/volumes/0
  values:
    - {name: root}
    - {name: root, emptyDir: {}, hostPath: {path: /mnt}}
    - {name: root, hostPath: {path: /mnt/../etc}}
    - {name: root, csi: {driver: disks.example.com}}
    - {name: root, csi: {driver: ""}}
    - {name: root, secret: {secretName: a, defaultMode: 512}}
    - {name: root, configMap: {name: a, items: [{key: a, path: /absolute}]}}
- object: Pod/probes
  field: /spec/containers/0/readinessProbe
  values:
    - {exec: {command: [a]}, tcpSocket: {port: 80}}
    - {httpGet: {port: "80"}}
    - {httpGet: {port: 443, scheme: HTTPS, host: localhost}}
    - {tcpSocket: {port: 80}, terminationGracePeriodSeconds: 5}
- object: Pod/security
  field: /spec/containers/0/securityContext
  values:
    - {allowPrivilegeEscalation: false, capabilities: {add: [CAP_SYS_ADMIN]}}
    - {procMount: Unmasked}
    - {seccompProfile: {type: Localhost}}
    - {seccompProfile: {type: Localhost, localhostProfile: strict.json}}
    - {seLinuxOptions: {level: s0}}
    - {windowsOptions: {runAsUserName: user}}
- object: Pod/host
  field: /spec/resources
  values: [{limits: {cpu: "1", memory: 2Gi}}, {requests: {cpu: 100m}}, {limits: {example.com/gpu: "1"}}]
- {object: Pod/host, field: /spec/runtimeClassName, values: [absent]}
- {object: Pod/host, field: /spec/priority, values: [0, 5]}
- {object: Pod/host, field: /spec/nodeName, values: [worker, Bad_Name]}
- {object: Pod/host, field: /spec/ephemeralContainers, values: [[{name: debug, image: tool}]]}
- {object: Deployment/web, field: /spec/template/spec/activeDeadlineSeconds, values: [60]}
- object: Deployment/web
  field: /spec/strategy
  values:
    - {type: Recreate}
    - {type: Recreate, rollingUpdate: {maxSurge: 1}}
    - {rollingUpdate: {maxSurge: 0, maxUnavailable: 0%}}
    - {rollingUpdate: {maxSurge: 200%}}
    - {rollingUpdate: {maxUnavailable: 101%}}
- {object: StatefulSet/db, field: /spec/updateStrategy, values: [{type: OnDelete}]}
- {object: DaemonSet/agent, field: /spec/updateStrategy, values: [{type: OnDelete}, {rollingUpdate: {maxSurge: 1}}]}
- object: PodDisruptionBudget/web
  field: /spec
  values: [{maxUnavailable: 50%, selector: {}}, {minAvailable: 1, maxUnavailable: 1}, {minAvailable: 101%}]
- object: RoleBinding/readers
  field: /subjects/0
  values:
    - {kind: ServiceAccount, name: robot}
    - {kind: ServiceAccount, name: robot, apiGroup: rbac.authorization.k8s.io}
    - {kind: User, name: "system:node:a/b", namespace: test}
    - {kind: Group, name: "system:authenticated"}
    - {kind: Robot, name: a}
- {object: Role/reader, field: /metadata/name, values: ["system:Reader", a/b, a%b, ".."]}
- {object: Role/reader, field: /rules/0, values: [{nonResourceURLs: [/a], verbs: [get]}]}
- object: Secret/login
  field: /type
  values: [example.com/own, kubernetes.io/dockercfg, kubernetes.io/service-account-token, bootstrap.kubernetes.io/token]
- {object: Secret/registry, field: /data/.dockerconfigjson, values: [dGV4dA==, W10=]}
- {object: ConfigMap/settings, field: /data, values: [{.hidden: a}, {"..": a}, {a/b: a}, {blob: a}, {a: null}]}
- object: ConfigMap/settings
  field: /metadata/labels
  values: [{a/b/c: a}, {Example.com/a: a}, {A_b.c: ""}, {"-a": a}]
- object: ConfigMap/settings
  field: /metadata/ownerReferences
  values:
    - [{apiVersion: v1, kind: Pod, name: a, uid: "1"}]
    - [{apiVersion: v1, kind: Pod, name: a}]
    - [{apiVersion: v1, kind: Pod, name: a, uid: "1", controller: true},
       {apiVersion: v1, kind: Pod, name: b, uid: "2", controller: true}]
- {object: ConfigMap/settings, field: /metadata/namespace, values: ["", other]}
- {object: ConfigMap/settings, field: /kind, values: [Secret]}
- {object: ConfigMap/settings, field: /unknown, values: [a]}
- object: Service/web
  field: /spec
  values:
    - {ports: [{port: 80}]}
    - {type: NodePort, ports: [{port: 80}]}
    - {ports: [{port: 80, nodePort: 30030}]}
    - {ports: [{port: 80, protocol: SCTP}]}
    - {ports: [{port: 80}], ipFamilyPolicy: PreferDualStack}
    - {ports: [{port: 80}], ipFamilyPolicy: RequireDualStack}
    - {ports: [{port: 80}], clusterIP: 192.0.2.1}
    - {type: NodePort, clusterIP: None, ports: [{port: 80}]}
    - {type: ExternalName, externalName: db.example.com.}
    - {type: ExternalName, externalName: db.example.com, ipFamilies: [IPv4]}
- {object: Endpoints/external, field: /subsets/0/addresses/0/ip, values: [127.0.0.1, 0.0.0.0, "2001:db8::1"]}
- {object: EndpointSlice/external, field: /endpoints/0/addresses/0, values: [127.0.0.1, "2001:db8::1"]}
- {object: Ingress/web, field: /spec/rules/0/host, values: ["*.example.com", "*", a.*.com, 192.0.2.1]}
- {object: Ingress/web, field: /spec/rules/0/http/paths/0/path, values: [/a//b, /a/../b, /a%2fb]}
- object: PersistentVolumeClaim/data
  field: /spec/accessModes
  values: [[ReadWriteOncePod], [ReadWriteOncePod, ReadOnlyMany]]
- {object: PersistentVolumeClaim/data, field: /spec/resources/requests/storage, values: [1024Mi, "0"]}
- object: ResourceQuota/quota
  field: /spec
  values:
    - {hard: {count/deployments.apps: "1", requests.memory: 1024Mi}}
    - {hard: {unknown: "1"}}
    - {hard: {pods: 500m}}
    - {hard: {cpu: "1"}, scopes: [BestEffort]}
    - {scopes: [Terminating, NotTerminating]}
    - {scopes: [VolumeAttributesClass]}
- {object: LimitRange/limits, field: /spec/limits/0, values: [{type: Pod, max: {unknown: "1"}}, {type: Pod, default: {cpu: "1"}}]}
- {object: PriorityClass/batch, field: /value, values: [1000000000, 1000000001]}
- {object: PriorityClass/batch, field: /metadata/name, values: [system-own]}
- object: CustomResourceDefinition/widgets.example.com
  field: /spec/versions/0/selectableFields
  values: [[{jsonPath: .spec.color}], [{jsonPath: .spec.absent}], [{jsonPath: .spec.tags}], [{jsonPath: ""}]]
