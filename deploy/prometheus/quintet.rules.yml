# Alerts for Prometheus. The summary says what is wrong, and the description says what to do.
# The alerts that use quintet_problem agree with `quintet-fs health`, which has the details.
groups:
  - name: quintet
    rules:
      - alert: QuintetNoLeader
        expr: max by (job) (quintet_has_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No server knows a leader, so nothing can be read or written.
          description: Start a majority, or all servers if some have no data. `quintet-fs health` says which are down or refuse each other.

      - alert: QuintetAllServersDown
        # Servers that are down export nothing, so no other critical alert fires. With service discovery, even `up` vanishes.
        expr: max by (job) (up{job=~"quintet.*"}) == 0 or absent(up{job="quintet"})
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No server answers.
          description: Start the servers. If they are running, see Prometheus's Targets page.

      - alert: QuintetRefusesChanges
        expr: max by (job) (quintet_problem{kind=~"read_only|memory_full"}) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Changes are refused, because disks or the memory of a server are full.
          description: Free disk space or memory. `quintet-fs health` says which server lacks what, and how to free it.

      - alert: QuintetDiskHung
        # A failing disk may complete a flush now and then, which must not reset the alert.
        expr: max by (job, instance) (max_over_time(quintet_problem{kind="disk_hung"}[1m])) > 0
        for: 90s
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} hangs, so that server saves nothing."
          description: Check the disk and the kernel log, and keep the other servers running.

      - alert: QuintetClockSkew
        expr: max by (job, instance) (quintet_problem{kind="clock_skew"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the cluster's date."
          description: Fix the machine's time synchronization.

      - alert: QuintetServerDown
        expr: up{job=~"quintet.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} doesn't answer."
          description: Start the server. If it exits at once, server.log says why. If it is already running, its disk may hang.

      - alert: QuintetServerUnhealthy
        expr: quintet_healthy == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs but can't serve requests."
          description: Its /health names the reason. After a start, the server may just be catching up.

      - alert: QuintetNoFilesOverHTTP
        # A process of its own serves them and adds its metrics. Without it, the server answers alone.
        expr: >-
          (quintet_healthy == 1 unless on (job, instance) quintet_http_requests_active)
          or on (job, instance) max without (kind, severity) (quintet_problem{kind="gateway_down"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} works, but not its files over HTTP."
          description: The gateway, a second process that serves HTTP and S3, has exited or hangs. server.log says why.

      - alert: QuintetFollowerBehind
        # It lacks entries that were committed a minute ago.
        expr: >-
          quintet_server_match_index < on (job, instance) group_left () (quintet_commit_index offset 1m)
          and quintet_server_alive == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Server {{ $labels.server }} answers but is more than a minute behind.
          description: Compare the server's CPU, disk and network with those of the others.

      - alert: QuintetManyElections
        # The median, because a server that was down catches up on all elections at once.
        expr: quantile by (job) (0.5, increase(quintet_elections_total[15m])) > 4
        labels: {severity: warning}
        annotations:
          summary: There were {{ $value | printf "%.0f" }} elections within 15 minutes.
          description: Look for saturated CPUs, slow flushes and an unreliable network. Otherwise raise election_timeout_ms.

      - alert: QuintetSlowFlushes
        expr: rate(quintet_flush_seconds_sum[5m]) / rate(quintet_flush_seconds_count[5m]) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value | humanizeDuration }} for a flush to disk."
          description: Find out what else uses the disk, or use a faster one.

      - alert: QuintetDiskNearlyFull
        expr: quintet_disk_free_bytes < 0.1 * quintet_disk_size_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has only {{ $value | humanize1024 }}B left."
          description: Delete large files or enlarge the disk. `quintet-fs status --disk` shows what fills it.

      - alert: QuintetFewInodes
        expr: quintet_disk_free_inodes < 0.1 * quintet_disk_inodes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has only {{ $value }} inodes left."
          description: Delete files, or move the server to a file system with more inodes, such as XFS.

      - alert: QuintetContentDamaged
        # Damage is normally repaired within seconds.
        expr: quintet_content_damaged_files and on (job, instance) quintet_problem{kind="content_damaged"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged files that no other server has replaced."
          description: Start the servers that are down. If that doesn't help, see docs/troubleshooting.md#content-is-damaged

      - alert: QuintetDiskDamagesContent
        expr: increase(quintet_content_damage_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damaged or missing files within the last hour."
          description: Test the disk, and check whether a program removes files. server.log names them.

      - alert: QuintetCertificateExpires
        expr: >-
          min by (job, instance) (quintet_certificate_expiry_timestamp_seconds) - time()
          and on (job, instance) quintet_problem{kind="certificate_expiring"} > 0
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          description: Replace the certificate, which may be the CA's. If it should have been renewed automatically, see server.log.

      - alert: QuintetBackupTooOld
        # All servers have to agree, because one that is catching up knows only an earlier backup.
        expr: >-
          time() - max by (job) (quintet_last_backup_timestamp_seconds > 0)
          and min by (job) (quintet_problem{kind="backup_old"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last backup was completed {{ $value | humanizeDuration }} ago."
          description: Read the log of the backup job. If backups are meant to be rarer, raise backup_age_max.

      - alert: QuintetNoBackup
        expr: max by (job) (quintet_last_backup_timestamp_seconds) == 0 and max by (job) (quintet_files) > 0
        for: 26h
        labels: {severity: warning}
        annotations:
          summary: The cluster has files, but has never been backed up.
          description: Set up backups as in docs/backups.md, also after a restore.

      - alert: QuintetStandbyBehind
        # A server that is catching up knows only an earlier report, so the lowest lag counts.
        expr: >-
          min by (job, standby) (quintet_standby_behind_seconds) > 300
          and on (job) quintet_problem{kind="standby_behind"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The standby at {{ $labels.standby }} is {{ $value | humanizeDuration }} behind."
          description: "Read the log of its copy, or retire it with `quintet-fs members remove {{ $labels.standby }}`."

      - alert: QuintetWebhookBehind
        # As for standbys, the lowest lag counts. It has already lasted for five minutes.
        expr: >-
          min by (job, webhook) (quintet_webhook_behind_seconds) > 300
          and on (job) quintet_problem{kind="webhook_behind"} > 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The webhook {{ $labels.webhook }} is {{ $value | humanizeDuration }} behind."
          description: It has stopped, or its receiver is down or refuses a file. Read the log of `quintet-fs notify`.

      - alert: QuintetVersionsGrowing
        # A bulk job raises the warning while it runs. Other alerts cover memory or a disk that fills within the hour.
        expr: max by (job, instance) (quintet_problem{kind="versions_growing"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Kept versions will fill the memory or disk of {{ $labels.instance }} within 30 days."
          description: Run `quintet-fs health` as an admin to see which retention rule is growing.

      - alert: QuintetQuotaNearlyFull
        expr: max by (job) (quintet_fullest_quota_ratio) and on (job) quintet_problem{kind="quota_nearly_full"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A quota is {{ $value | humanizePercentage }} full."
          description: Writes that don't fit are refused. `quintet-fs quota` shows admins which one it is. Raise it, or delete files.

      - alert: QuintetServerProblem
        # Every kind that has no alert of its own, so that none goes unnoticed.
        expr: >-
          max by (job, instance, kind) (quintet_problem{kind!~"no_leader|disk_hung|read_only|memory_full|memory_nearly_full|content_damaged|certificate_expiring|clock_skew|backup_old|standby_behind|webhook_behind|versions_growing|quota_nearly_full|gateway_down|upgrade_unfinished"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the problem {{ $labels.kind }}."
          description: Run `quintet-fs health`, which describes the problem and says what to do.

      - alert: QuintetUpgradeUnfinished
        expr: max by (job) (quintet_problem{kind="upgrade_unfinished"}) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: Some servers still run the previous release, or haven't started since the upgrade.
          description: Upgrade the servers that `quintet-fs health` names.

      - alert: QuintetMemoryNearlyFull
        expr: quintet_memory_free_bytes and on (job, instance) quintet_problem{kind="memory_nearly_full"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of memory left."
          description: "`quintet-fs health` says what takes the memory, and what frees it."

      - alert: QuintetRequestsFail
        expr: >-
          sum by (job) (rate(quintet_failed_requests_total{outcome!="redirect"}[5m]))
          > 0.01 * sum by (job) (rate(quintet_request_seconds_count[5m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} requests per second fail."
          description: The dashboard shows the outcomes. `busy` means overload; for the others, see server.log.

      - alert: QuintetClientsGetErrors
        # Each protocol counts by itself, so that a busy one can't hide another. A stray request or one burst isn't enough.
        expr: >-
          sum by (job, protocol) (rate(quintet_client_errors_total[5m]))
          / sum by (job, protocol) (rate(quintet_client_requests_total[5m])) > 0.1
          and sum by (job, protocol) (increase(quintet_client_errors_total[5m])) > 3
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the {{ $labels.protocol }} requests are refused or fail."
          description: Usual causes are a wrong key, a missing permission and a full quota. `quintet-fs top` shows who is refused.

      - alert: QuintetSlowRequests
        expr: >-
          histogram_quantile(0.99, sum by (job, kind, le)
          (rate(quintet_request_seconds_bucket{kind!="big_changes"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1% of the {{ $labels.kind }} take longer than {{ $value | humanizeDuration }}."
          description: Look for slow flushes and saturated CPUs, or send fewer requests at a time.

      - alert: QuintetManyConnections
        expr: quintet_client_connections > 0.9 * quintet_client_connections_max
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} client connections and will soon refuse new ones."
          description: Look for a leak with `quintet-fs top --all --json`, raise the limit on open files, or spread the clients over the servers.
