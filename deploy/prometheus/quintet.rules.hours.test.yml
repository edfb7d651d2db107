# promtool test rules quintet.rules.hours.test.yml
# Alerts that wait for hours. The evaluation interval applies to a whole file, and they need no short one.
rule_files:
  - quintet.rules.yml

evaluation_interval: 5m

tests:
  - name: kept versions keep growing in one cluster, and only during a bulk job in another
    interval: 5m
    input_series:
      - {series: 'quintet_problem{job="steady", instance="a", kind="versions_growing"}', values: 1x14}
      - {series: 'quintet_problem{job="bulk", instance="a", kind="versions_growing"}', values: 1x6 0x7}
    alert_rule_test:
      - {eval_time: 30m, alertname: QuintetServerProblem, exp_alerts: []}
      - {eval_time: 30m, alertname: QuintetVersionsGrowing, exp_alerts: []}
      - eval_time: 65m
        alertname: QuintetVersionsGrowing
        exp_alerts:
          - exp_labels: {severity: warning, job: steady, instance: a}
            exp_annotations:
              summary: Kept versions will fill the memory or disk of a within 30 days.
              description: Run `quintet-fs health` as an admin to see which retention rule is growing.

  - name: one standby stops, and a server has an old report of another
    interval: 5m
    input_series:
      - {series: 'quintet_problem{job="main", instance="a", kind="standby_behind"}', values: 0 0 1 1 1}
      - {series: 'quintet_standby_behind_seconds{job="main", instance="a", standby="stopped:8080"}', values: 0+300x4}
      - {series: 'quintet_standby_behind_seconds{job="main", instance="a", standby="running:8080"}', values: 3x4}
      - {series: 'quintet_standby_behind_seconds{job="main", instance="b", standby="running:8080"}', values: 0+300x4}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuintetStandbyBehind, exp_alerts: []}
      - eval_time: 15m
        alertname: QuintetStandbyBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: main, standby: "stopped:8080"}
            exp_annotations:
              summary: The standby at stopped:8080 is 15m 0s behind.
              description: Read the log of its copy, or retire it with `quintet-fs members remove stopped:8080`.

  - name: one webhook's receiver is down, and a server has an old report of another
    interval: 5m
    input_series:
      - {series: 'quintet_problem{job="main", instance="a", kind="webhook_behind"}', values: 0 0 1 1 1}
      - {series: 'quintet_webhook_behind_seconds{job="main", instance="a", webhook="3fa2c1d80b7e"}', values: 0+300x4}
      - {series: 'quintet_webhook_behind_seconds{job="main", instance="a", webhook="90c4e1aa52df"}', values: 3x4}
      - {series: 'quintet_webhook_behind_seconds{job="main", instance="b", webhook="90c4e1aa52df"}', values: 0+300x4}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuintetWebhookBehind, exp_alerts: []}
      - eval_time: 15m
        alertname: QuintetWebhookBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: main, webhook: 3fa2c1d80b7e}
            exp_annotations:
              summary: The webhook 3fa2c1d80b7e is 15m 0s behind.
              description: It has stopped, or its receiver is down or refuses a file. Read the log of `quintet-fs notify`.

  - name: backups stop in one cluster, and never begin in another
    interval: 5m
    input_series:
      - {series: 'quintet_last_backup_timestamp_seconds{job="stopped", instance="a"}', values: 3600x340}
      - {series: 'quintet_last_backup_timestamp_seconds{job="regular", instance="a"}', values: 1+300x340}
      - {series: 'quintet_last_backup_timestamp_seconds{job="regular", instance="behind"}', values: 1x340}
      - {series: 'quintet_last_backup_timestamp_seconds{job="never", instance="a"}', values: 0x340}
      - {series: 'quintet_problem{job="stopped", instance="a", kind="backup_old"}', values: 0x324 1x15}
      - {series: 'quintet_problem{job="regular", instance="a", kind="backup_old"}', values: 0x340}
      - {series: 'quintet_problem{job="regular", instance="behind", kind="backup_old"}', values: 0x312 1x27}
      - {series: 'quintet_files{job="never", instance="a"}', values: 5x340}
      - {series: 'quintet_last_backup_timestamp_seconds{job="empty", instance="a"}', values: 0x340}
      - {series: 'quintet_files{job="empty", instance="a"}', values: 0x340}
    alert_rule_test:
      - {eval_time: 25h, alertname: QuintetBackupTooOld, exp_alerts: []}
      - {eval_time: 25h, alertname: QuintetNoBackup, exp_alerts: []}
      - eval_time: 28h
        alertname: QuintetBackupTooOld
        exp_alerts:
          - exp_labels: {severity: warning, job: stopped}
            exp_annotations:
              summary: The last backup was completed 1d 3h 0m 0s ago.
              description: Read the log of the backup job. If backups are meant to be rarer, raise backup_age_max.
      - eval_time: 28h
        alertname: QuintetNoBackup
        exp_alerts:
          - exp_labels: {severity: warning, job: never}
            exp_annotations:
              summary: The cluster has files, but has never been backed up.
              description: Set up backups as in docs/backups.md, also after a restore.

  - name: a certificate is refused in the middle of an upgrade that nobody finishes
    interval: 5m
    input_series:
      - {series: 'quintet_problem{job="quintet", instance="a", kind="certificate_refused"}', values: 1x80}
      - {series: 'quintet_problem{job="quintet", instance="a", kind="upgrade_unfinished"}', values: 1x80}
    alert_rule_test:
      - {eval_time: 1h, alertname: QuintetUpgradeUnfinished}
      - eval_time: 1h
        alertname: QuintetServerProblem
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, instance: a, kind: certificate_refused}
            exp_annotations:
              summary: a has the problem certificate_refused.
              description: Run `quintet-fs health`, which describes the problem and says what to do.
      - eval_time: 6h30m
        alertname: QuintetUpgradeUnfinished
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet}
            exp_annotations:
              summary: Some servers still run the previous release, or haven't started since the upgrade.
              description: Upgrade the servers that `quintet-fs health` names.
