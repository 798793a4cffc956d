- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: web, namespace: test}
  spec:
    replicas: 1
    minReadySeconds: 5
    revisionHistoryLimit: 3
    progressDeadlineSeconds: 900
    paused: false
    strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 10%}}
    selector: {matchLabels: {app: front}}
    template:
      metadata: {labels: {app: front}, annotations: {note: text}}
      spec:
        restartPolicy: Always
        containers:
          - {name: main, image: "web:1", ports: [{containerPort: 80}], env: [{name: A, value: a}]}
- apiVersion: apps/v1
  kind: ReplicaSet
  metadata: {name: copies, namespace: test}
  spec:
    replicas: 1
    minReadySeconds: 5
    selector: {matchExpressions: [{key: app, operator: In, values: [copies]}]}
    template: {metadata: {labels: {app: copies}}, spec: {containers: [{name: main, image: "web:1"}]}}
- apiVersion: v1
  kind: ReplicationController
  metadata: {name: legacy, namespace: test}
  spec:
    replicas: 1
    minReadySeconds: 5
    selector: {app: legacy}
    template: {metadata: {labels: {app: legacy}}, spec: {containers: [{name: main, image: "web:1"}]}}
- apiVersion: apps/v1
  kind: StatefulSet
  metadata: {name: db, namespace: test}
  spec:
    replicas: 1
    serviceName: db
    podManagementPolicy: Parallel
    minReadySeconds: 5
    revisionHistoryLimit: 3
    ordinals: {start: 1}
    updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 1}}
    persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Retain}
    selector: {matchLabels: {app: db}}
    template:
      metadata: {labels: {app: db}}
      spec: {containers: [{name: main, image: "db:1", volumeMounts: [{name: data, mountPath: /data}]}]}
    volumeClaimTemplates:
      - metadata: {name: data}
        spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
- apiVersion: apps/v1
  kind: DaemonSet
  metadata: {name: agent, namespace: test}
  spec:
    minReadySeconds: 5
    revisionHistoryLimit: 3
    updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 1, maxSurge: 0}}
    selector: {matchLabels: {app: agent}}
    template: {metadata: {labels: {app: agent}}, spec: {containers: [{name: main, image: "agent:1"}]}}
- apiVersion: batch/v1
  kind: Job
  metadata: {name: indexed, namespace: test}
  spec:
    completions: 4
    parallelism: 2
    completionMode: Indexed
    backoffLimit: 10
    backoffLimitPerIndex: 1
    maxFailedIndexes: 2
    activeDeadlineSeconds: 86400
    ttlSecondsAfterFinished: 600
    podReplacementPolicy: Failed
    successPolicy: {rules: [{succeededIndexes: 0-2, succeededCount: 2}]}
    podFailurePolicy:
      rules:
        - {action: FailJob, onExitCodes: {containerName: main, operator: In, values: [42]}}
        - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
    template: {spec: {restartPolicy: Never, containers: [{name: main, image: "tool:1"}]}}
- apiVersion: batch/v1
  kind: Job
  metadata: {name: manual, namespace: test}
  spec:
    suspend: true
    manualSelector: true
    selector: {matchLabels: {job: manual}}
    template:
      metadata: {labels: {job: manual}}
      spec: {restartPolicy: OnFailure, nodeSelector: {disk: ssd}, containers: [{name: main, image: "tool:1"}]}
- apiVersion: batch/v1
  kind: CronJob
  metadata: {name: report, namespace: test}
  spec:
    schedule: 0 3 1 1 *
    timeZone: Europe/Berlin
    suspend: true
    concurrencyPolicy: Forbid
    startingDeadlineSeconds: 60
    successfulJobsHistoryLimit: 2
    failedJobsHistoryLimit: 2
    jobTemplate:
      spec:
        backoffLimit: 2
        template: {spec: {restartPolicy: Never, containers: [{name: main, image: "tool:1"}]}}
- apiVersion: v1
  kind: PodTemplate
  metadata: {name: template, namespace: test}
  template: {metadata: {labels: {app: any}}, spec: {containers: [{name: main, image: "web:1"}]}}
- apiVersion: apps/v1
  kind: ControllerRevision
  metadata: {name: revision, namespace: test, annotations: {note: text}}
  revision: 1
  data: {spec: {replicas: 1}}
- apiVersion: autoscaling/v2
  kind: HorizontalPodAutoscaler
  metadata: {name: web, namespace: test}
  spec:
    scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: absent}
    minReplicas: 2
    maxReplicas: 5
    metrics:
      - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 60}}}
      - type: ContainerResource
        containerResource: {name: memory, container: main, target: {type: AverageValue, averageValue: 1Gi}}
      - {type: Pods, pods: {metric: {name: requests}, target: {type: AverageValue, averageValue: "10"}}}
      - type: Object
        object:
          describedObject: {apiVersion: v1, kind: Service, name: web}
          metric: {name: hits}
          target: {type: Value, value: 2k}
      - {type: External, external: {metric: {name: queue}, target: {type: Value, value: "30"}}}
    behavior:
      scaleDown:
        stabilizationWindowSeconds: 60
        selectPolicy: Min
        policies: [{type: Percent, value: 10, periodSeconds: 60}]
- apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata: {name: web, namespace: test}
  spec: {minAvailable: 1, unhealthyPodEvictionPolicy: AlwaysAllow, selector: {matchLabels: {app: front}}}
