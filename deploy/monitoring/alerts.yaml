# Prometheus alert rules for one Quorate cluster. They expect a job named "quorate" that scrapes
# /metrics of every master, and another job that scrapes /metrics/cluster.
#
# The masters judge health, and export their findings as quorate_finding (docs/reference/findings.md).
# Only scrape failures, rates and latencies have thresholds here.
#
# - Every master reports every finding. A join with quorate_master_info keeps the report of the
#   affected master, so that `instance` names it.
# - A master without a quorum reports its outdated findings about objects with the severity "info".
# - Alerts about objects have job="quorate-cluster", like the other metrics of those objects.
groups:
  - name: quorate-control-plane
    rules:
      - alert: MasterDown
        expr: |-
          up{job="quorate"} == 0
          or max without (instance, code, section, kind) (
            quorate_finding{code="MasterDown"} unless on (instance) quorate_finding{code="NoQuorum"}
          ) unless on (job) up == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ or $labels.instance $labels.name }} is down"
          description: "The cluster tolerates one failure less. Run `quorate status`."
      - alert: NoLeader
        expr: max without (code, section, kind) (quorate_finding{code=~"NoQuorum|NoLeader"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Master {{ $labels.instance }} cannot reach a leader that has a quorum"
          description: "Check the other masters and the network between them with `quorate doctor`."
      - alert: FrequentLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job="quorate"}[15m]) > 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} saw more than 4 leader changes in 15 minutes"
          description: "Check disk latency and round trips with `quorate doctor`."
      - alert: ControllersNotRunning
        expr: max without (instance, code, section, kind) (quorate_finding{code="ControllersNotRunning"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The leader does not run the scheduler and controllers"
          description: "Run `quorate status` and read the leader's log."
      - alert: StoreAlarm
        expr: max without (code, section, kind) (quorate_finding{code=~"StoreFull|MasterDamaged"} and on (instance, name) quorate_master_info)
        labels: {severity: critical}
        annotations:
          summary: "The store has a NOSPACE or CORRUPT alarm"
          description: "`quorate status` names the master and the remedy."
      - alert: StoreNearlyFull
        expr: max without (code, section, kind) (quorate_finding{code="StoreNearlyFull"} and on (instance, name) quorate_master_info)
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} uses more than 80% of its storage quota"
          description: "Delete objects and run `quorate compact`, or raise --size-budget-mb."
      - alert: SlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="quorate"}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 fsync latency of master {{ $labels.instance }} exceeds 500 ms"
          description: "Move its data directory to a faster or less busy disk."
      - alert: ApiErrors
        expr: |-
          sum by (instance) (rate(apiserver_request_total{job="quorate",code=~"5..",verb!="CONNECT"}[5m]))
          > 0.05 * sum by (instance) (rate(apiserver_request_total{job="quorate",verb!="CONNECT"}[5m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than 5% of the REST requests to master {{ $labels.instance }} fail with a server error"
          description: "Run `quorate status`, and group apiserver_request_total by resource and code."
      - alert: GrpcErrors
        expr: |-
          sum by (instance, grpc_service) (rate(grpc_server_handled_total{job="quorate",grpc_code=~"Unknown|DeadlineExceeded|Internal|Unavailable|DataLoss"}[5m]))
          > 0.05 * sum by (instance, grpc_service) (rate(grpc_server_handled_total{job="quorate"}[5m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than 5% of the calls to {{ $labels.grpc_service }} on master {{ $labels.instance }} fail with a server error"
          description: "Run `quorate status`, and group grpc_server_handled_total by method and code."
      - alert: ControllerStuck
        expr: workqueue_longest_running_processor_seconds{job="quorate"} > 300
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.name }} controller has been reconciling one object for more than 5 minutes"
          description: "Read the log of master {{ $labels.instance }}, and check the admission webhooks."
  - name: quorate-backups
    rules:
      - alert: BackupOverdue
        expr: max without (code, section, kind) (quorate_finding{code="BackupOverdue"} and on (instance, name) quorate_master_info)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The backup of master {{ $labels.instance }} is overdue"
          description: "Run `quorate backup now` to see why."
      - alert: BackupUploadOverdue
        expr: max without (instance, code, section, kind) (quorate_finding{code="BackupUploadOverdue"})
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The upload of a backup to S3 is overdue"
          description: "Run `quorate backup now` to see why."
      - alert: BackupFailing
        expr: |-
          label_replace(max without (code, section, kind) (quorate_finding{code="BackupFailing"} and on (instance, name) quorate_master_info), "target", "local", "", "")
          or label_replace(max without (instance, code, section, kind) (quorate_finding{code="BackupUploadFailing"}), "target", "s3", "", "")
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Backups of {{ or $labels.instance `the leader` }} to target {{ $labels.target }} keep failing"
          description: "`quorate status` shows the error."
      - alert: BackupsOnlyOnMasters
        expr: max without (instance, code, section, kind) (quorate_finding{code="BackupsOnlyOnMasters"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "No backup is kept off the cluster's machines"
          description: "Run `quorate backup enable`."
      - alert: VolumeBackupOverdue
        expr: |-
          max without (instance, code, severity, section, kind, name) (label_replace(
            quorate_finding{code="VolumeBackupOverdue",severity!="info"},
            "persistentvolumeclaim", "$1", "name", "(.*)"))
        for: 30m
        labels: {severity: warning, job: quorate-cluster}
        annotations:
          summary: "The backup of PVC {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is overdue"
          description: "Run `quorate volume backup` to see why."
      - alert: VolumeBackupFailing
        expr: |-
          max without (instance, code, severity, section, kind, name) (label_replace(
            quorate_finding{code=~"VolumeBackupFailing|VolumeBackupDamaged|VolumeLost",severity!="info"},
            "persistentvolumeclaim", "$1", "name", "(.*)"))
        for: 1h
        labels: {severity: warning, job: quorate-cluster}
        annotations:
          summary: "Backups of PVC {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} keep failing, fail verification, or found its data lost"
          description: "`quorate status` shows the error."
      - alert: VolumeRestoreFailing
        expr: |-
          max without (instance, code, severity, section, kind, name) (label_replace(
            quorate_finding{code="VolumeRestoreFailing",severity!="info"},
            "persistentvolumeclaim", "$1", "name", "(.*)"))
        for: 10m
        labels: {severity: critical, job: quorate-cluster}
        annotations:
          summary: "The restore of PVC {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has failed"
          description: "`quorate status` shows the error."
      - alert: VolumeUnprotected
        expr: count by (namespace) (max without (instance) (quorate_finding{code="VolumeUnprotected"}))
        for: 1h
        labels: {severity: info, job: quorate-cluster}
        annotations:
          summary: "Namespace {{ $labels.namespace }} has PVCs with neither a replica nor a backup: {{ $value }}"
          description: "`quorate status` names them. Run `quorate volume schedule`."
  - name: quorate-certificates
    rules:
      # A finding does not say which of a master's certificates it is; the earliest gives the label.
      - alert: CertificateExpiresSoon
        expr: |-
          quorate_certificate_expiration_timestamp_seconds{certificate!~"ca|node"}
            == on (instance) group_left() min by (instance) (quorate_certificate_expiration_timestamp_seconds{certificate!~"ca|node"})
            and on (instance) (quorate_finding{code="CertificateExpiring",kind="Master"} and on (instance, name) quorate_master_info)
          or label_replace(max without (instance, code, section, kind) (quorate_finding{code="CertificateExpiring",kind="Node"}), "certificate", "node", "", "")
          or label_replace(max without (instance, code, section, kind) (quorate_finding{code="CertificateExpiring",kind="Cluster"}), "certificate", "user", "", "")
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ or $labels.instance $labels.name `the cluster` }} expires soon"
          description: "Its renewal has failed. `quorate status` shows why."
      - alert: CertificateExpiresToday
        expr: |-
          quorate_certificate_expiration_timestamp_seconds{certificate!~"ca|node"}
            == on (instance) group_left() min by (instance) (quorate_certificate_expiration_timestamp_seconds{certificate!~"ca|node"})
            and on (instance) (quorate_finding{code="CertificateExpiresToday",kind="Master"} and on (instance, name) quorate_master_info)
          or label_replace(max without (instance, code, section, kind) (quorate_finding{code="CertificateExpiresToday",kind="Node"}), "certificate", "node", "", "")
          or label_replace(max without (instance, code, section, kind) (quorate_finding{code="CertificateExpiresToday",kind="Cluster"}), "certificate", "ca", "", "")
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ or $labels.instance $labels.name `the cluster` }} expires within 24 hours"
          description: "`quorate status` shows the remedy."
      - alert: CaExpiresSoon
        expr: max without (instance, code, section, kind) (quorate_finding{code="CaExpiring"})
        labels: {severity: warning}
        annotations:
          summary: "The cluster CA expires soon"
          description: "Run `quorate ca rotate`."
  - name: quorate-workloads
    rules:
      - alert: NodeNotReady
        expr: |-
          max without (instance, code, severity, section, kind, name) (label_replace(
            quorate_finding{code="NodeNotReady",severity!="info"},
            "node", "$1", "name", "(.*)"))
        for: 5m
        labels: {severity: warning, job: quorate-cluster, condition: Ready}
        annotations:
          summary: "Node {{ $labels.node }} is not ready"
          description: "Run `quorate doctor` on that machine."
      - alert: NodeNetworkCheckFailing
        expr: |-
          max without (instance, code, severity, section, kind, name) (label_replace(
            quorate_finding{code="NodeNetworkFailing",severity!="info"},
            "node", "$1", "name", "(.*)"))
        for: 2m
        labels: {severity: warning, job: quorate-cluster}
        annotations:
          summary: "Node {{ $labels.node }} fails its pod network check"
          description: "`quorate status` shows what failed and the remedy."
      - alert: PodsUnschedulable
        expr: sum by (job) (scheduler_pending_pods{job="quorate"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Pods have been waiting for a node for 15 minutes"
          description: "`quorate why` explains pods that are not scheduled."
      - alert: ContainerRestarting
        expr: max without (instance) (increase(kube_pod_container_status_restarts_total[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "Container {{ $labels.container }} of {{ $labels.namespace }}/{{ $labels.pod }} keeps restarting"
          description: "Read the pod's events and logs."
      - alert: ReplicasMissing
        expr: |-
          max without (instance, code, severity, section, kind, name) (label_replace(
            quorate_finding{code=~"WorkloadDown|WorkloadDegraded|ContainerCrashing|RestoreHookFailing",kind="Deployment",severity!="info"},
            "deployment", "$1", "name", "(.*)"))
        for: 15m
        labels: {severity: warning, job: quorate-cluster}
        annotations:
          summary: "Deployment {{ $labels.namespace }}/{{ $labels.deployment }} lacks available replicas"
          description: "`quorate why` explains pods that are not scheduled."
  - name: quorate-findings
    rules:
      - alert: HealthUnknown
        expr: |-
          max without (code, severity, section, kind, namespace, name) (quorate_finding{severity="unknown"})
          or (up{job="quorate"} == 1 unless on (instance) quorate_master_info)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} has no complete verdict on health, so alerts may be missing"
          description: "Run `quorate status`. Masters before release 0.4 report no findings."
      # Every code without an alert above, including those of later releases. It has the finding's severity.
      - alert: HealthFinding
        expr: |-
          max without (instance) (
            quorate_finding{
              code!~"MasterDown|NoQuorum|NoLeader|ControllersNotRunning|StoreFull|MasterDamaged|StoreNearlyFull",
              code!~"BackupOverdue|BackupUploadOverdue|BackupFailing|BackupUploadFailing|VolumeBackupOverdue",
              code!~"VolumeBackupFailing|VolumeBackupDamaged|VolumeLost|VolumeRestoreFailing",
              code!~"CertificateExpiring|CertificateExpiresToday|CaExpiring|NodeNotReady|NodeNetworkFailing",
              severity!~"info|unknown"}
            unless quorate_finding{code=~"WorkloadDown|WorkloadDegraded|ContainerCrashing|RestoreHookFailing",kind="Deployment"})
        for: 5m
        annotations:
          summary: "{{ $labels.code }}: {{ $labels.kind }} {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.name }}"
          description: "`quorate status` shows the cause and the remedy."
