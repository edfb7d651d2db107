# promtool test rules quintet.rules.test.yml
rule_files:
  - quintet.rules.yml

evaluation_interval: 15s

tests:
  - name: a healthy cluster of three under load, whose followers are a few entries behind
    interval: 15s
    input_series:
      - {series: 'up{job="quintet", instance="a"}', values: 1x80}
      - {series: 'up{job="quintet", instance="b"}', values: 1x80}
      - {series: 'quintet_healthy{job="quintet", instance="a"}', values: 1x80}
      - {series: 'quintet_http_requests_active{job="quintet", instance="a"}', values: 1x80}
      - {series: 'quintet_has_leader{job="quintet", instance="a"}', values: 1x80}
      # One server was cut off for a moment.
      - {series: 'quintet_has_leader{job="quintet", instance="b"}', values: 1x10 0x10 1x60}
      - {series: 'quintet_problem{job="quintet", instance="a", kind="read_only"}', values: 0x80}
      - {series: 'quintet_problem{job="quintet", instance="a", kind="behind"}', values: 0x60 1x8 0x10}
      - {series: 'quintet_commit_index{job="quintet", instance="a"}', values: 0+5000x80}
      - {series: 'quintet_server_match_index{job="quintet", instance="a", server="1"}', values: 0+5000x80}
      - {series: 'quintet_server_match_index{job="quintet", instance="a", server="2"}', values: 0x1 4000+5000x79}
      - {series: 'quintet_server_alive{job="quintet", instance="a", server="1"}', values: 1x80}
      - {series: 'quintet_server_alive{job="quintet", instance="a", server="2"}', values: 1x80}
      - {series: 'quintet_elections_total{job="quintet", instance="a"}', values: 1x40 2x40}
      - {series: 'quintet_elections_total{job="quintet", instance="b"}', values: 1x40 2x40}
      # This one was down while the others elected ten times.
      - {series: 'quintet_elections_total{job="quintet", instance="c"}', values: 0x40 10x40}
      - {series: 'quintet_flush_seconds_sum{job="quintet", instance="a"}', values: 0+0.2x80}
      - {series: 'quintet_flush_seconds_count{job="quintet", instance="a"}', values: 0+400x80}
      - {series: 'quintet_disk_free_bytes{job="quintet", instance="a"}', values: 5e10x80}
      - {series: 'quintet_disk_size_bytes{job="quintet", instance="a"}', values: 1e11x80}
      - {series: 'quintet_memory_free_bytes{job="quintet", instance="a"}', values: 4e9x80}
      - {series: 'quintet_problem{job="quintet", instance="a", kind="memory_nearly_full"}', values: 0x80}
      - {series: 'quintet_failed_requests_total{job="quintet", instance="a", outcome="busy"}', values: 0x40 5x40}
      - {series: 'quintet_failed_requests_total{job="quintet", instance="a", outcome="redirect"}', values: 0+1000x80}
      - {series: 'quintet_request_seconds_count{job="quintet", instance="a", kind="reads"}', values: 0+15000x80}
      - {series: 'quintet_request_seconds_bucket{job="quintet", instance="a", kind="reads", le="0.005"}', values: 0+15000x80}
      - {series: 'quintet_request_seconds_bucket{job="quintet", instance="a", kind="reads", le="+Inf"}', values: 0+15000x80}
      - {series: 'quintet_client_connections{job="quintet", instance="a"}', values: 100x80}
      - {series: 'quintet_client_connections_max{job="quintet", instance="a"}', values: 1000x80}
    alert_rule_test:
      - {eval_time: 16m, alertname: QuintetNoLeader}
      - {eval_time: 16m, alertname: QuintetRefusesChanges}
      - {eval_time: 16m, alertname: QuintetServerDown}
      - {eval_time: 16m, alertname: QuintetServerProblem}
      - {eval_time: 16m, alertname: QuintetServerUnhealthy}
      - {eval_time: 16m, alertname: QuintetNoFilesOverHTTP}
      - {eval_time: 16m, alertname: QuintetFollowerBehind}
      - {eval_time: 16m, alertname: QuintetManyElections}
      - {eval_time: 16m, alertname: QuintetSlowFlushes}
      - {eval_time: 16m, alertname: QuintetDiskNearlyFull}
      - {eval_time: 16m, alertname: QuintetFewInodes}
      - {eval_time: 16m, alertname: QuintetMemoryNearlyFull}
      - {eval_time: 16m, alertname: QuintetRequestsFail}
      - {eval_time: 16m, alertname: QuintetSlowRequests}
      - {eval_time: 16m, alertname: QuintetManyConnections}

  - name: two of three servers die, and the third can't do anything
    interval: 15s
    input_series:
      - {series: 'up{job="quintet", instance="a"}', values: 1x20}
      - {series: 'up{job="quintet", instance="b"}', values: 1x3 0x16}
      - {series: 'up{job="another", instance="c"}', values: 0x20}
      - {series: 'quintet_healthy{job="quintet", instance="a"}', values: 1x3 0x16}
      - {series: 'quintet_has_leader{job="quintet", instance="a"}', values: 1x3 0x16}
      - {series: 'quintet_has_leader{job="quintet", instance="b"}', values: 1x3 stale}
    alert_rule_test:
      - {eval_time: 1m, alertname: QuintetNoLeader}
      - {eval_time: 3m, alertname: QuintetAllServersDown}
      - eval_time: 2m
        alertname: QuintetNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: quintet}
            exp_annotations:
              summary: No server knows a leader, so nothing can be read or written.
              description: Start a majority, or all servers if some have no data. `quintet-fs health` says which are down or refuse each other.
      - eval_time: 3m
        alertname: QuintetServerDown
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, instance: b}
            exp_annotations:
              summary: b doesn't answer.
              description: Start the server. If it exits at once, server.log says why. If it is already running, its disk may hang.
      - eval_time: 3m
        alertname: QuintetServerUnhealthy
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, instance: a}
            exp_annotations:
              summary: a runs but can't serve requests.
              description: Its /health names the reason. After a start, the server may just be catching up.

  - name: all servers die, and later vanish from service discovery
    interval: 15s
    input_series:
      - {series: 'up{job="quintet", instance="a"}', values: 1x3 0x16 stale}
      - {series: 'up{job="quintet", instance="b"}', values: 1x3 0x16 stale}
      - {series: 'up{job="another", instance="c"}', values: 1x60}
    alert_rule_test:
      - {eval_time: 1m, alertname: QuintetAllServersDown}
      - eval_time: 2m
        alertname: QuintetAllServersDown
        exp_alerts: &all-down
          - exp_labels: {severity: critical, job: quintet}
            exp_annotations:
              summary: No server answers.
              description: Start the servers. If they are running, see Prometheus's Targets page.
      - {eval_time: 15m, alertname: QuintetAllServersDown, exp_alerts: *all-down}

  - name: the standby dies while the main cluster runs
    interval: 15s
    input_series:
      - {series: 'up{job="quintet", instance="a"}', values: 1x20}
      - {series: 'up{job="quintet-standby", instance="b"}', values: 1x3 0x16}
    alert_rule_test:
      - eval_time: 3m
        alertname: QuintetAllServersDown
        exp_alerts:
          - exp_labels: {severity: critical, job: quintet-standby}
            exp_annotations:
              summary: No server answers.
              description: Start the servers. If they are running, see Prometheus's Targets page.
      - eval_time: 3m
        alertname: QuintetServerDown
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet-standby, instance: b}
            exp_annotations:
              summary: b doesn't answer.
              description: Start the server. If it exits at once, server.log says why. If it is already running, its disk may hang.

  - name: a server's gateway doesn't start
    interval: 15s
    input_series:
      - {series: 'quintet_healthy{job="quintet", instance="a"}', values: 1x20}
      - {series: 'quintet_healthy{job="quintet", instance="b"}', values: 1x20}
      - {series: 'quintet_http_requests_active{job="quintet", instance="b"}', values: 1x20}
    alert_rule_test:
      - eval_time: 4m
        alertname: QuintetNoFilesOverHTTP
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, instance: a}
            exp_annotations:
              summary: a works, but not its files over HTTP.
              description: The gateway, a second process that serves HTTP and S3, has exited or hangs. server.log says why.

  - name: a server runs out of memory, and another one's disk fills up
    interval: 15s
    input_series:
      - {series: 'quintet_problem{job="quintet", instance="a", kind="read_only"}', values: 0x60}
      - {series: 'quintet_problem{job="quintet", instance="a", kind="memory_full"}', values: 0x20 1x39}
      - {series: 'quintet_memory_free_bytes{job="quintet", instance="a"}', values: 1073741824x60}
      - {series: 'quintet_problem{job="quintet", instance="a", kind="memory_nearly_full"}', values: 1x60}
      - {series: 'quintet_disk_free_bytes{job="quintet", instance="b"}', values: 5368709120x60}
      - {series: 'quintet_disk_size_bytes{job="quintet", instance="b"}', values: 107374182400x60}
      - {series: 'quintet_disk_free_inodes{job="quintet", instance="b"}', values: 80x60}
      - {series: 'quintet_disk_inodes{job="quintet", instance="b"}', values: 2000x60}
    alert_rule_test:
      - {eval_time: 4m, alertname: QuintetRefusesChanges}
      - eval_time: 10m
        alertname: QuintetRefusesChanges
        exp_alerts:
          - exp_labels: {severity: critical, job: quintet}
            exp_annotations:
              summary: Changes are refused, because disks or the memory of a server are full.
              description: Free disk space or memory. `quintet-fs health` says which server lacks what, and how to free it.
      - eval_time: 10m
        alertname: QuintetMemoryNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, instance: a}
            exp_annotations:
              summary: a has only 1GiB of memory left.
              description: "`quintet-fs health` says what takes the memory, and what frees it."
      - eval_time: 10m
        alertname: QuintetDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, instance: b}
            exp_annotations:
              summary: The disk of b has only 5GiB left.
              description: Delete large files or enlarge the disk. `quintet-fs status --disk` shows what fills it.
      - eval_time: 10m
        alertname: QuintetFewInodes
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, instance: b}
            exp_annotations:
              summary: The disk of b has only 80 inodes left.
              description: Delete files, or move the server to a file system with more inodes, such as XFS.

  - name: server 2 answers but doesn't keep up, and server 3 is down
    interval: 15s
    input_series:
      - {series: 'quintet_commit_index{job="quintet", instance="a"}', values: 0+1000x40}
      - {series: 'quintet_server_match_index{job="quintet", instance="a", server="1"}', values: 0+1000x40}
      - {series: 'quintet_server_match_index{job="quintet", instance="a", server="2"}', values: 0+100x40}
      - {series: 'quintet_server_match_index{job="quintet", instance="a", server="3"}', values: 0x40}
      - {series: 'quintet_server_alive{job="quintet", instance="a", server="1"}', values: 1x40}
      - {series: 'quintet_server_alive{job="quintet", instance="a", server="2"}', values: 1x40}
      - {series: 'quintet_server_alive{job="quintet", instance="a", server="3"}', values: 0x40}
    alert_rule_test:
      - eval_time: 10m
        alertname: QuintetFollowerBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, instance: a, server: "2"}
            exp_annotations:
              summary: Server 2 answers but is more than a minute behind.
              description: Compare the server's CPU, disk and network with those of the others.

  - name: everything is slow
    interval: 15s
    input_series:
      - {series: 'quintet_elections_total{job="quintet", instance="a"}', values: 0+1x80}
      - {series: 'quintet_elections_total{job="quintet", instance="b"}', values: 0+1x80}
      - {series: 'quintet_flush_seconds_sum{job="quintet", instance="a"}', values: 0+3x80}
      - {series: 'quintet_flush_seconds_count{job="quintet", instance="a"}', values: 0+150x80}
      - {series: 'quintet_failed_requests_total{job="quintet", instance="a", outcome="busy"}', values: 0+30x80}
      - {series: 'quintet_request_seconds_count{job="quintet", instance="a", kind="changes"}', values: 0+150x80}
      - {series: 'quintet_request_seconds_bucket{job="quintet", instance="a", kind="changes", le="1"}', values: 0x80}
      - {series: 'quintet_request_seconds_bucket{job="quintet", instance="a", kind="changes", le="2"}', values: 0+150x80}
      - {series: 'quintet_request_seconds_bucket{job="quintet", instance="a", kind="changes", le="+Inf"}', values: 0+150x80}
      - {series: 'quintet_request_seconds_bucket{job="quintet", instance="a", kind="big_changes", le="5"}', values: 0+150x80}
      - {series: 'quintet_request_seconds_bucket{job="quintet", instance="a", kind="big_changes", le="+Inf"}', values: 0+150x80}
      - {series: 'quintet_client_connections{job="quintet", instance="a"}', values: 950x80}
      - {series: 'quintet_client_connections_max{job="quintet", instance="a"}', values: 1000x80}
    alert_rule_test:
      - eval_time: 18m
        alertname: QuintetManyElections
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet}
            exp_annotations:
              summary: There were 60 elections within 15 minutes.
              description: Look for saturated CPUs, slow flushes and an unreliable network. Otherwise raise election_timeout_ms.
      - eval_time: 18m
        alertname: QuintetSlowFlushes
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, instance: a}
            exp_annotations:
              summary: a takes 20ms for a flush to disk.
              description: Find out what else uses the disk, or use a faster one.
      - eval_time: 18m
        alertname: QuintetRequestsFail
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet}
            exp_annotations:
              summary: 2 requests per second fail.
              description: The dashboard shows the outcomes. `busy` means overload; for the others, see server.log.
      - eval_time: 18m
        alertname: QuintetSlowRequests
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, kind: changes}
            exp_annotations:
              summary: 1% of the changes take longer than 1.99s.
              description: Look for slow flushes and saturated CPUs, or send fewer requests at a time.
      - eval_time: 18m
        alertname: QuintetManyConnections
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, instance: a}
            exp_annotations:
              summary: a has 950 client connections and will soon refuse new ones.
              description: Look for a leak with `quintet-fs top --all --json`, raise the limit on open files, or spread the clients over the servers.

  - name: a certificate expires
    interval: 15s
    input_series:
      - series: quintet_certificate_expiry_timestamp_seconds{job="quintet", instance="a", port="http"}
        values: 864300x60
      - series: quintet_certificate_expiry_timestamp_seconds{job="quintet", instance="b", port="http"}
        values: 86400x60
      - {series: 'quintet_problem{job="quintet", instance="a", kind="certificate_expiring"}', values: 1x60}
      # This one is short-lived, and will be renewed in time.
      - {series: 'quintet_problem{job="quintet", instance="b", kind="certificate_expiring"}', values: 0x60}
    alert_rule_test:
      - eval_time: 5m
        alertname: QuintetCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, instance: a}
            exp_annotations:
              summary: A certificate of a expires in 10d 0h 0m 0s.
              description: Replace the certificate, which may be the CA's. If it should have been renewed automatically, see server.log.

  - name: one clock is behind
    interval: 15s
    input_series:
      - {series: 'quintet_problem{job="quintet", instance="a", kind="clock_skew"}', values: 1x40}
      - {series: 'quintet_problem{job="quintet", instance="b", kind="clock_skew"}', values: 0x40}
    alert_rule_test:
      - eval_time: 6m
        alertname: QuintetClockSkew
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, instance: a}
            exp_annotations:
              summary: The clock of a differs from the cluster's date.
              description: Fix the machine's time synchronization.

  - name: damage is repaired on one server, and lasts on another
    interval: 15s
    input_series:
      - series: quintet_content_damaged_files{job="quintet", instance="a"}
        values: 0 1 0x60
      - series: quintet_content_damage_total{job="quintet", instance="a"}
        values: 0 1x60
      - series: quintet_content_damaged_files{job="quintet", instance="b"}
        values: 2x60
      - {series: 'quintet_problem{job="quintet", instance="a", kind="content_damaged"}', values: 0 1 0x60}
      - {series: 'quintet_problem{job="quintet", instance="b", kind="content_damaged"}', values: 1x60}
    alert_rule_test:
      - eval_time: 10m
        alertname: QuintetContentDamaged
        exp_alerts:
          - exp_labels: {severity: critical, job: quintet, instance: b}
            exp_annotations:
              summary: b has 2 damaged files that no other server has replaced.
              description: Start the servers that are down. If that doesn't help, see docs/troubleshooting.md#content-is-damaged
      - eval_time: 10m
        alertname: QuintetDiskDamagesContent
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, instance: a}
            exp_annotations:
              summary: a has found damaged or missing files within the last hour.
              description: Test the disk, and check whether a program removes files. server.log names them.

  - name: one disk stalls once, and another rarely completes a flush
    interval: 15s
    input_series:
      - {series: 'quintet_problem{job="quintet", instance="a", kind="disk_hung"}', values: 1 0x10}
      - {series: 'quintet_problem{job="quintet", instance="b", kind="disk_hung"}', values: 1 1 1 0 0 1 1 1 0 1 1}
    alert_rule_test:
      - eval_time: 2m
        alertname: QuintetDiskHung
        exp_alerts:
          - exp_labels: {severity: critical, job: quintet, instance: b}
            exp_annotations:
              summary: The disk of b hangs, so that server saves nothing.
              description: Check the disk and the kernel log, and keep the other servers running.

  - name: a quota fills up, and is raised
    interval: 15s
    input_series:
      - {series: 'quintet_fullest_quota_ratio{job="quintet", instance="a"}', values: 0.89x40 0.99x40 0.5x10}
      - {series: 'quintet_problem{job="quintet", instance="a", kind="quota_nearly_full"}', values: 0x40 1x40 0x10}
      - {series: 'quintet_fullest_quota_ratio{job="quintet", instance="b"}', values: 0.89x40 0.99x40 0.5x10}
      - {series: 'quintet_problem{job="quintet", instance="b", kind="quota_nearly_full"}', values: 0x40 1x40 0x10}
    alert_rule_test:
      - {eval_time: 10m, alertname: QuintetQuotaNearlyFull}
      - eval_time: 16m
        alertname: QuintetQuotaNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet}
            exp_annotations:
              summary: A quota is 99% full.
              description: Writes that don't fit are refused. `quintet-fs quota` shows admins which one it is. Raise it, or delete files.
      - {eval_time: 16m, alertname: QuintetServerProblem}
      - {eval_time: 21m, alertname: QuintetQuotaNearlyFull}

  - name: an application with a wrong key sends one request a minute, next to harmless errors in other protocols
    interval: 1m
    input_series:
      - {series: 'quintet_client_requests_total{job="quintet", instance="a", protocol="s3"}', values: 0+1x20}
      - {series: 'quintet_client_errors_total{job="quintet", instance="a", protocol="s3"}', values: 0+1x20}
      # A small share of many requests.
      - {series: 'quintet_client_requests_total{job="quintet", instance="a", protocol="line"}', values: 0+60000x20}
      - {series: 'quintet_client_errors_total{job="quintet", instance="a", protocol="line"}', values: 0+600x20}
      # One burst.
      - {series: 'quintet_client_requests_total{job="quintet", instance="a", protocol="http"}', values: 0 0 500x18}
      - {series: 'quintet_client_errors_total{job="quintet", instance="a", protocol="http"}', values: 0 0 500x18}
      # A stray request every few minutes.
      - {series: 'quintet_client_requests_total{job="quintet", instance="a", protocol="memcached"}', values: 0x2 1x2 2x2 3x2 4x2 5x2 6x2}
      - {series: 'quintet_client_errors_total{job="quintet", instance="a", protocol="memcached"}', values: 0x2 1x2 2x2 3x2 4x2 5x2 6x2}
      # No requests.
      - {series: 'quintet_client_requests_total{job="quintet", instance="a", protocol="mount"}', values: 0x20}
      - {series: 'quintet_client_errors_total{job="quintet", instance="a", protocol="mount"}', values: 0x20}
    alert_rule_test:
      - {eval_time: 6m, alertname: QuintetClientsGetErrors}
      - eval_time: 16m
        alertname: QuintetClientsGetErrors
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, protocol: s3}
            exp_annotations:
              summary: 100% of the s3 requests are refused or fail.
              description: Usual causes are a wrong key, a missing permission and a full quota. `quintet-fs top` shows who is refused.

  - name: a gateway that is reported in both ways causes one alert
    interval: 15s
    input_series:
      - {series: 'quintet_healthy{job="quintet", instance="a"}', values: 1x40}
      - {series: 'quintet_problem{job="quintet", instance="a", kind="gateway_down", severity="warning"}', values: 0 1x40}
    alert_rule_test:
      - eval_time: 8m
        alertname: QuintetNoFilesOverHTTP
        exp_alerts:
          - exp_labels: {severity: warning, job: quintet, instance: a}
            exp_annotations:
              summary: a works, but not its files over HTTP.
              description: The gateway, a second process that serves HTTP and S3, has exited or hangs. server.log says why.
      - {eval_time: 8m, alertname: QuintetServerProblem}
