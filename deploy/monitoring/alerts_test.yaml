# Tests of the backup alerts, for `promtool test rules`. Every master reports the same PVCs.
rule_files: [alerts.yaml]
tests:
  - name: uploads are off only if no master has them
    interval: 1m
    input_series:
      - {series: 'quorate_backup_upload_enabled{job="quorate",instance="m1"}', values: 0x200}
      - {series: 'quorate_backup_upload_enabled{job="quorate",instance="m2"}', values: 0x99 1x100}
    alert_rule_test:
      - {eval_time: 50m, alertname: BackupsOnlyOnMasters}
      - eval_time: 90m
        alertname: BackupsOnlyOnMasters
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations:
              summary: No backup is kept off the cluster's machines
              description: Give every master --backup-url.
      - {eval_time: 110m, alertname: BackupsOnlyOnMasters}

  - name: each PVC has one alert, which outlasts a change of the reason
    interval: 1m
    input_series:
      - series: quorate_volume_backup_problem{instance="m1",namespace="shop",persistentvolumeclaim="db",reason="Failed"}
        values: 1x40 stale
      - series: quorate_volume_backup_problem{instance="m2",namespace="shop",persistentvolumeclaim="db",reason="VerifyFailed"}
        values: _x39 1x60
      - series: quorate_volume_backup_problem{instance="m1",namespace="shop",persistentvolumeclaim="late",reason="Overdue"}
        values: 1x100
      - series: quorate_volume_backup_problem{instance="m2",namespace="shop",persistentvolumeclaim="late",reason="Overdue"}
        values: 1x100
      - series: quorate_volume_backup_problem{instance="m1",namespace="shop",persistentvolumeclaim="lost",reason="RestoreFailed"}
        values: 1x100
      - series: quorate_volume_backup_problem{instance="m1",namespace="shop",persistentvolumeclaim="large",reason="Restoring"}
        values: 1x100
    alert_rule_test:
      - {eval_time: 50m, alertname: VolumeBackupFailing}
      - eval_time: 70m
        alertname: VolumeBackupFailing
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, persistentvolumeclaim: db}
            exp_annotations:
              summary: Backups of PVC shop/db keep failing, fail verification, or found its data lost
              description: "`quorate status` shows the error."
      - eval_time: 70m
        alertname: VolumeBackupOverdue
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, persistentvolumeclaim: late}
            exp_annotations:
              summary: The backup of PVC shop/late is overdue
              description: Run `quorate volume backup` to see why.
      - eval_time: 70m
        alertname: VolumeRestoreFailing
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, persistentvolumeclaim: lost}
            exp_annotations:
              summary: The restore of PVC shop/lost has failed
              description: "`quorate status` shows the error."

  - name: unprotected PVCs are counted once for each namespace
    interval: 1m
    input_series:
      - {series: 'quorate_volume_unprotected{instance="m1",namespace="shop",persistentvolumeclaim="a"}', values: 1x100}
      - {series: 'quorate_volume_unprotected{instance="m2",namespace="shop",persistentvolumeclaim="a"}', values: 1x100}
      - {series: 'quorate_volume_unprotected{instance="m1",namespace="shop",persistentvolumeclaim="b"}', values: 1x100}
      - {series: 'quorate_volume_unprotected{instance="m1",namespace="blog",persistentvolumeclaim="a"}', values: 0x100}
    alert_rule_test:
      - eval_time: 70m
        alertname: VolumeUnprotected
        exp_alerts:
          - exp_labels: {severity: info, namespace: shop}
            exp_annotations:
              summary: "Namespace shop has PVCs with neither a replica nor a backup: 2"
              description: "`quorate status` names them. Run `quorate volume schedule`."
