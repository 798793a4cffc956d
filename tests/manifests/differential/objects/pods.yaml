- apiVersion: v1
  kind: Pod
  metadata: {name: env, namespace: test, labels: {app: web}, annotations: {example.com/note: text}}
  spec:
    serviceAccountName: runner
    priorityClassName: important
    restartPolicy: OnFailure
    activeDeadlineSeconds: 86400
    terminationGracePeriodSeconds: 10
    enableServiceLinks: false
    containers:
      - name: main
        image: web:1
        imagePullPolicy: Never
        command: [serve]
        workingDir: /srv
        terminationMessagePath: /tmp/end
        terminationMessagePolicy: FallbackToLogsOnError
        env:
          - {name: PLAIN, value: text}
          - {name: POD, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}}
          - name: CPU
            valueFrom: {resourceFieldRef: {containerName: main, resource: limits.cpu, divisor: 1m}}
          - {name: MODE, valueFrom: {configMapKeyRef: {name: settings, key: mode, optional: true}}}
          - {name: TOKEN, valueFrom: {secretKeyRef: {name: opaque, key: token}}}
        envFrom:
          - {prefix: APP_, configMapRef: {name: settings}}
          - secretRef: {name: opaque}
        resources:
          requests: {cpu: 100m, memory: 64Mi, ephemeral-storage: 1Gi, example.com/device: "1"}
          limits: {cpu: "1", memory: 128Mi, example.com/device: "1", hugepages-2Mi: 4Mi}
        resizePolicy: [{resourceName: cpu, restartPolicy: NotRequired}]
    imagePullSecrets: [{name: registry}]
- apiVersion: v1
  kind: Pod
  metadata: {name: volumes, namespace: test}
  spec:
    containers:
      - name: main
        image: web
        volumeMounts:
          - {name: scratch, mountPath: /scratch, subPath: part, mountPropagation: None}
          - {name: config, mountPath: /config, readOnly: true, recursiveReadOnly: Disabled}
          - {name: host, mountPath: /host, subPathExpr: $(POD)}
        volumeDevices: [{name: claim, devicePath: /dev/data}]
    volumes:
      - {name: scratch, emptyDir: {medium: Memory, sizeLimit: 1Gi}}
      - name: config
        configMap: {name: settings, defaultMode: 256, items: [{key: mode, path: mode, mode: 256}]}
      - {name: secret, secret: {secretName: opaque, items: [{key: token, path: token}]}}
      - {name: host, hostPath: {path: /var/data, type: Directory}}
      - {name: claim, persistentVolumeClaim: {claimName: data}}
      - {name: shared, nfs: {server: files.example.com, path: /export}}
      - name: about
        downwardAPI:
          items:
            - {path: labels, fieldRef: {fieldPath: metadata.labels}}
            - {path: memory, resourceFieldRef: {containerName: main, resource: limits.memory}}
      - name: all
        projected:
          sources:
            - serviceAccountToken: {path: token, audience: api, expirationSeconds: 3600}
            - configMap: {name: settings, items: [{key: mode, path: mode}]}
            - secret: {name: opaque}
      - name: temporary
        ephemeral:
          volumeClaimTemplate:
            spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
- apiVersion: v1
  kind: Pod
  metadata: {name: probes, namespace: test}
  spec:
    hostname: web
    subdomain: servers
    dnsPolicy: None
    dnsConfig: {nameservers: [192.0.2.1], searches: [example.com], options: [{name: ndots, value: "2"}]}
    hostAliases: [{ip: 192.0.2.2, hostnames: [db.example.com]}]
    readinessGates: [{conditionType: example.com/ready}]
    initContainers:
      - {name: prepare, image: "tool:1"}
      - {name: sidecar, image: "proxy:1", restartPolicy: Always, readinessProbe: {exec: {command: [check]}}}
    containers:
      - name: main
        image: web:1
        ports:
          - {name: http, containerPort: 80, hostPort: 8080, protocol: TCP}
          - {containerPort: 53, protocol: UDP}
        livenessProbe:
          httpGet: {path: /live, port: http, scheme: HTTP, httpHeaders: [{name: X-Probe, value: live}]}
          initialDelaySeconds: 5
          timeoutSeconds: 2
          periodSeconds: 5
          successThreshold: 1
          failureThreshold: 2
          terminationGracePeriodSeconds: 5
        readinessProbe: {tcpSocket: {port: 80}, successThreshold: 2}
        startupProbe: {grpc: {port: 90}}
        lifecycle: {postStart: {httpGet: {port: 80}}, preStop: {sleep: {seconds: 5}}}
- apiVersion: v1
  kind: Pod
  metadata: {name: placement, namespace: test}
  spec:
    containers: [{name: main, image: "web:1"}]
    schedulerName: other
    schedulingGates: [{name: example.com/wait}]
    nodeSelector: {disk: ssd}
    tolerations:
      - {key: dedicated, operator: Equal, value: web, effect: NoSchedule}
      - {key: flaky, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
    topologySpreadConstraints:
      - maxSkew: 1
        minDomains: 2
        topologyKey: zone
        whenUnsatisfiable: DoNotSchedule
        nodeAffinityPolicy: Honor
        nodeTaintsPolicy: Ignore
        labelSelector: {matchLabels: {app: web}}
        matchLabelKeys: [revision]
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms:
            - matchExpressions: [{key: zone, operator: In, values: [a]}]
              matchFields: [{key: metadata.name, operator: NotIn, values: [old]}]
        preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 10, preference: {matchExpressions: [{key: cores, operator: Gt, values: ["4"]}]}}
      podAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: zone
            namespaces: [test]
            labelSelector: {matchExpressions: [{key: app, operator: Exists}]}
      podAntiAffinity:
        preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: host
              labelSelector: {matchLabels: {app: web}}
              namespaceSelector: {matchLabels: {team: a}}
              mismatchLabelKeys: [tenant]
- apiVersion: v1
  kind: Pod
  metadata: {name: security, namespace: test}
  spec:
    os: {name: linux}
    shareProcessNamespace: true
    automountServiceAccountToken: false
    securityContext:
      runAsUser: 1000
      runAsGroup: 1000
      runAsNonRoot: true
      fsGroup: 2000
      fsGroupChangePolicy: OnRootMismatch
      supplementalGroups: [3000]
      supplementalGroupsPolicy: Merge
      seccompProfile: {type: RuntimeDefault}
      sysctls: [{name: net.ipv4.tcp_syncookies, value: "1"}]
    containers:
      - name: main
        image: web:1
        securityContext:
          runAsUser: 1001
          privileged: false
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          procMount: Default
          capabilities: {add: [NET_BIND_SERVICE], drop: [ALL]}
          appArmorProfile: {type: RuntimeDefault}
- apiVersion: v1
  kind: Pod
  metadata: {name: host, namespace: test}
  spec:
    hostNetwork: true
    hostPID: true
    dnsPolicy: ClusterFirstWithHostNet
    containers:
      - name: main
        image: agent:latest
        ports: [{containerPort: 9100}]
        resources: {limits: {cpu: 500m, memory: 1Gi}}
        securityContext: {privileged: true}
        volumeMounts: [{name: root, mountPath: /host, mountPropagation: Bidirectional}]
    volumes: [{name: root, hostPath: {path: /mnt}}]
