# Prometheus alert rules for one Quorate cluster. They expect a job named "quorate" that scrapes
# /metrics of every master, and another job that scrapes /metrics/cluster.
#
# Certificates renew at half of their lifetime. With a --certificate-lifetime under 30 days, lower
# the thresholds in the group quorate-certificates.
groups:
  - name: quorate-control-plane
    rules:
      - alert: MasterDown
        expr: up{job="quorate"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} is down"
          description: "The cluster tolerates one failure less. Run `quorate status`."
      - alert: NoLeader
        expr: etcd_server_has_leader{job="quorate"} == 0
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
        expr: sum(quorate_leader_work_running) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The scheduler and controllers are not running on exactly one master"
          description: "Run `quorate status` and read the leader's log."
      - alert: StoreAlarm
        expr: quorate_store_alarms > 0
        labels: {severity: critical}
        annotations:
          summary: "The store has a NOSPACE or CORRUPT alarm"
          description: "`quorate status` names the master and the remedy."
      - alert: StoreNearlyFull
        expr: etcd_mvcc_db_total_size_in_bytes{job="quorate"} > 0.8 * (etcd_server_quota_backend_bytes > 0)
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
        expr: |-
          time() - quorate_backup_last_success_timestamp_seconds{target="local"}
          > ignoring (target) 2 * (quorate_backup_interval_seconds > 0)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} has made no verified backup for two intervals"
          description: "Run `quorate backup now` to see why."
      - alert: BackupUploadOverdue
        expr: |-
          time() - max by (job) (quorate_backup_last_success_timestamp_seconds{target="s3"})
          > 2 * max by (job) (quorate_backup_interval_seconds > 0)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "No verified backup has reached S3 for two intervals"
          description: "Run `quorate backup now` to see why, and check that every master has --backup-url."
      - alert: BackupFailing
        expr: increase(quorate_backup_failures_total[45m]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Backups of master {{ $labels.instance }} to target {{ $labels.target }} keep failing"
          description: "`quorate status` shows the error."
      - alert: BackupsOnlyOnMasters
        expr: max by (job) (quorate_backup_upload_enabled) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "No backup is kept off the cluster's machines"
          description: "Give every master --backup-url."
      - alert: VolumeBackupOverdue
        expr: max without (instance, reason) (quorate_volume_backup_problem{reason="Overdue"}) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The backup of PVC {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is overdue"
          description: "Run `quorate volume backup` to see why."
      - alert: VolumeBackupFailing
        expr: max without (instance, reason) (quorate_volume_backup_problem{reason=~"Failed|VerifyFailed|InvalidPolicy|Recreated|CheckFailed|Vanished|Lost"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Backups of PVC {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} keep failing, fail verification, or found its data lost"
          description: "`quorate status` shows the error."
      - alert: VolumeRestoreFailing
        expr: max without (instance, reason) (quorate_volume_backup_problem{reason="RestoreFailed"}) == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The restore of PVC {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has failed"
          description: "`quorate status` shows the error."
      - alert: VolumeUnprotected
        expr: count by (job, namespace) (max without (instance) (quorate_volume_unprotected) == 1)
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "Namespace {{ $labels.namespace }} has PVCs with neither a replica nor a backup: {{ $value }}"
          description: "`quorate status` names them. Run `quorate volume schedule`."
  - name: quorate-certificates
    rules:
      - alert: CertificateExpiresSoon
        expr: quorate_certificate_expiration_timestamp_seconds{certificate!="ca"} - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate seen by {{ $labels.instance }} expires within 14 days"
          description: "Its renewal has failed. `quorate status` shows why."
      - alert: CertificateExpiresToday
        expr: quorate_certificate_expiration_timestamp_seconds - time() < 86400
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.certificate }} certificate seen by {{ $labels.instance }} expires within 24 hours"
          description: "`quorate status` shows the remedy."
      - alert: CaExpiresSoon
        expr: min(quorate_certificate_expiration_timestamp_seconds{certificate="ca"}) - time() < 180 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The cluster CA expires within 180 days"
          description: "Run `quorate ca rotate`."
  - name: quorate-workloads
    rules:
      - alert: NodeNotReady
        expr: max without (instance) (kube_node_status_condition{condition="Ready",status!="true"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} is not ready"
          description: "Run `quorate doctor` on that machine."
      - alert: NodeNetworkCheckFailing
        expr: max without (instance, reason) (quorate_node_network_check_failed) == 1
        for: 2m
        labels: {severity: warning}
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
        expr: max without (instance) (kube_deployment_spec_replicas - kube_deployment_status_replicas_available) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Deployment {{ $labels.namespace }}/{{ $labels.deployment }} lacks available replicas"
          description: "`quorate why` explains pods that are not scheduled."
