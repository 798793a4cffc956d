# Tests of the alerts, for `promtool test rules`. Every master reports the same findings.
rule_files: [alerts.yaml]
tests:
  - name: an alert waits, and ends with its finding
    interval: 1m
    input_series:
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="BackupsOnlyOnMasters",severity="info",kind="Cluster"}', values: 1x99 stale}
    alert_rule_test:
      - {eval_time: 50m, alertname: BackupsOnlyOnMasters}
      - eval_time: 90m
        alertname: BackupsOnlyOnMasters
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations:
              summary: No backup is kept off the cluster's machines
              description: Run `quorate backup enable`.
      - {eval_time: 110m, alertname: BackupsOnlyOnMasters}

  - name: each PVC has one alert, which outlasts a change of the code
    interval: 1m
    input_series:
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="VolumeBackupFailing",severity="warning",kind="PersistentVolumeClaim",namespace="shop",name="db"}', values: 1x40 stale}
      - {series: 'quorate_finding{job="quorate",instance="m2:7001",code="VolumeLost",severity="critical",kind="PersistentVolumeClaim",namespace="shop",name="db"}', values: _x39 1x60}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="VolumeBackupOverdue",severity="warning",kind="PersistentVolumeClaim",namespace="shop",name="late"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m2:7001",code="VolumeBackupOverdue",severity="warning",kind="PersistentVolumeClaim",namespace="shop",name="late"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="VolumeRestoreFailing",severity="critical",kind="PersistentVolumeClaim",namespace="shop",name="lost"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="VolumeRestoring",severity="info",kind="PersistentVolumeClaim",namespace="shop",name="large"}', values: 1x100}
    alert_rule_test:
      - {eval_time: 50m, alertname: VolumeBackupFailing}
      - eval_time: 70m
        alertname: VolumeBackupFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate-cluster, namespace: shop, persistentvolumeclaim: db}
            exp_annotations:
              summary: Backups of PVC shop/db keep failing, fail verification, or found its data lost
              description: "`quorate status` shows the error."
      - eval_time: 70m
        alertname: VolumeBackupOverdue
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate-cluster, namespace: shop, persistentvolumeclaim: late}
            exp_annotations:
              summary: The backup of PVC shop/late is overdue
              description: Run `quorate volume backup` to see why.
      - eval_time: 70m
        alertname: VolumeRestoreFailing
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate-cluster, namespace: shop, persistentvolumeclaim: lost}
            exp_annotations:
              summary: The restore of PVC shop/lost has failed
              description: "`quorate status` shows the error."

  - name: unprotected PVCs are counted once for each namespace
    interval: 1m
    input_series:
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="VolumeUnprotected",severity="info",kind="PersistentVolumeClaim",namespace="shop",name="a"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m2:7001",code="VolumeUnprotected",severity="info",kind="PersistentVolumeClaim",namespace="shop",name="a"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="VolumeUnprotected",severity="info",kind="PersistentVolumeClaim",namespace="shop",name="b"}', values: 1x100}
    alert_rule_test:
      - eval_time: 70m
        alertname: VolumeUnprotected
        exp_alerts:
          - exp_labels: {severity: info, job: quorate-cluster, namespace: shop}
            exp_annotations:
              summary: "Namespace shop has PVCs with neither a replica nor a backup: 2"
              description: "`quorate status` names them. Run `quorate volume schedule`."

  - name: a dead master is one alert
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="m3:7001"}', values: 0x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="MasterDown",severity="critical",kind="Master",name="m3"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m2:7001",code="MasterDown",severity="critical",kind="Master",name="m3"}', values: 1x100}
    promql_expr_test:
      - expr: sum without (alertstate, job) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {value: 1, labels: '{alertname="MasterDown",severity="warning",instance="m3:7001"}'}

  - name: a dead master that is not scraped
    interval: 1m
    input_series:
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="MasterDown",severity="critical",kind="Master",name="m3"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m2:7001",code="MasterDown",severity="critical",kind="Master",name="m3"}', values: 1x100}
    promql_expr_test:
      - expr: sum without (alertstate, job) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {value: 1, labels: '{alertname="MasterDown",severity="warning",name="m3"}'}

  - name: a master that is cut off accuses no other
    interval: 1m
    input_series:
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="NoQuorum",severity="critical",kind="Cluster"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="MasterDown",severity="critical",kind="Master",name="m2"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="NodeNotReady",severity="info",kind="Node",name="n1"}', values: 1x100}
    promql_expr_test:
      - expr: sum without (alertstate, job) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {value: 1, labels: '{alertname="NoLeader",severity="critical",instance="m1:7001"}'}

  - name: an alert about a master has its instance
    interval: 1m
    input_series:
      - {series: 'quorate_master_info{job="quorate",instance="m1:7001",name="m1"}', values: 1x100}
      - {series: 'quorate_master_info{job="quorate",instance="m2:7001",name="m2"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="MasterDamaged",severity="warning",kind="Master",name="m2"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m2:7001",code="MasterDamaged",severity="warning",kind="Master",name="m2"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="StoreNearlyFull",severity="warning",kind="Master",name="m2"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m2:7001",code="StoreNearlyFull",severity="warning",kind="Master",name="m2"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="BackupOverdue",severity="warning",kind="Master",name="m2"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m2:7001",code="BackupOverdue",severity="warning",kind="Master",name="m2"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="BackupFailing",severity="warning",kind="Master",name="m2"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m2:7001",code="BackupFailing",severity="warning",kind="Master",name="m2"}', values: 1x100}
    promql_expr_test:
      - expr: sum without (alertstate, job) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {value: 1, labels: '{alertname="StoreAlarm",severity="critical",instance="m2:7001",name="m2"}'}
          - {value: 1, labels: '{alertname="StoreNearlyFull",severity="warning",instance="m2:7001",name="m2"}'}
          - {value: 1, labels: '{alertname="BackupOverdue",severity="warning",instance="m2:7001",name="m2"}'}
          - {value: 1, labels: '{alertname="BackupFailing",severity="warning",target="local",instance="m2:7001",name="m2"}'}

  - name: alerts about the cluster
    interval: 1m
    input_series:
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="ControllersNotRunning",severity="critical",kind="Cluster"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m2:7001",code="ControllersNotRunning",severity="critical",kind="Cluster"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="BackupUploadFailing",severity="warning",kind="Cluster"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="BackupUploadOverdue",severity="warning",kind="Cluster"}', values: 1x100}
    promql_expr_test:
      - expr: sum without (alertstate, job) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {value: 1, labels: '{alertname="ControllersNotRunning",severity="critical"}'}
          - {value: 1, labels: '{alertname="BackupFailing",severity="warning",target="s3"}'}
          - {value: 1, labels: '{alertname="BackupUploadOverdue",severity="warning"}'}

  - name: only findings make certificates expire
    interval: 1m
    input_series:
      - {series: 'quorate_master_info{job="quorate",instance="m1:7001",name="m1"}', values: 1x100}
      - {series: 'quorate_master_info{job="quorate",instance="m2:7001",name="m2"}', values: 1x100}
      - {series: 'quorate_certificate_expiration_timestamp_seconds{job="quorate",instance="m1:7001",certificate="master"}', values: 1x100}
      - {series: 'quorate_certificate_expiration_timestamp_seconds{job="quorate",instance="m2:7001",certificate="master"}', values: 9x100}
      - {series: 'quorate_certificate_expiration_timestamp_seconds{job="quorate",instance="m2:7001",certificate="admin"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="CertificateExpiring",severity="warning",kind="Master",name="m2"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m2:7001",code="CertificateExpiring",severity="warning",kind="Master",name="m2"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="CertificateExpiring",severity="warning",kind="Node",name="m1"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m2:7001",code="CertificateExpiring",severity="warning",kind="Node",name="m1"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="CaExpiring",severity="warning",kind="Cluster"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="CertificateExpiresToday",severity="warning",kind="Cluster"}', values: 1x100}
    promql_expr_test:
      - expr: sum without (alertstate, job) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {value: 1, labels: '{alertname="CertificateExpiresSoon",severity="warning",certificate="admin",instance="m2:7001"}'}
          - {value: 1, labels: '{alertname="CertificateExpiresSoon",severity="warning",certificate="node",name="m1"}'}
          - {value: 1, labels: '{alertname="CaExpiresSoon",severity="warning"}'}
          - {value: 1, labels: '{alertname="CertificateExpiresToday",severity="critical",certificate="ca"}'}

  - name: the catch-all takes only what has no alert
    interval: 1m
    input_series:
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="NodeNotReady",severity="critical",kind="Node",name="n1"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m2:7001",code="NodeNotReady",severity="critical",kind="Node",name="n1"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="NodeNetworkFailing",severity="critical",kind="Node",name="n2"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="WorkloadDown",severity="critical",kind="Deployment",namespace="shop",name="web"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="WorkloadDown",severity="critical",kind="StatefulSet",namespace="shop",name="db"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m2:7001",code="WorkloadDown",severity="critical",kind="StatefulSet",namespace="shop",name="db"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="AddedLater",severity="warning",kind="Cluster"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="NoTolerance",severity="info",kind="Cluster"}', values: 1x100}
    promql_expr_test:
      - expr: sum without (alertstate, job) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {value: 1, labels: '{alertname="NodeNotReady",severity="warning",node="n1",condition="Ready"}'}
          - {value: 1, labels: '{alertname="NodeNetworkCheckFailing",severity="warning",node="n2"}'}
          - {value: 1, labels: '{alertname="ReplicasMissing",severity="warning",namespace="shop",deployment="web"}'}
          - {value: 1, labels: '{alertname="HealthFinding",severity="critical",code="WorkloadDown",kind="StatefulSet",namespace="shop",name="db"}'}
          - {value: 1, labels: '{alertname="HealthFinding",severity="warning",code="AddedLater",kind="Cluster"}'}

  - name: a stale or missing verdict is an alert
    interval: 1m
    input_series:
      - {series: 'quorate_master_info{job="quorate",instance="m1:7001",name="m1"}', values: 1x100}
      - {series: 'quorate_master_info{job="quorate",instance="m2:7001",name="m2"}', values: 1x100}
      - {series: 'up{job="quorate",instance="m1:7001"}', values: 1x100}
      - {series: 'up{job="quorate",instance="m2:7001"}', values: 1x100}
      - {series: 'up{job="quorate",instance="m3:7001"}', values: 1x100}
      - {series: 'quorate_finding{job="quorate",instance="m1:7001",code="ClusterNotObserved",severity="unknown",kind="Cluster"}', values: 1x100}
    promql_expr_test:
      - expr: sum without (alertstate, job) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {value: 1, labels: '{alertname="HealthUnknown",severity="warning",instance="m1:7001"}'}
          - {value: 1, labels: '{alertname="HealthUnknown",severity="warning",instance="m3:7001"}'}
