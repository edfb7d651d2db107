"""Real servers under real faults, and a check that nothing was lost. :mod:`~lab.torture.run` is a run.

* `plan` draws the faults, `faults` executes them; `process_faults`, `network_faults` and `disk_faults` do it.
* `clients` send the requests that `workload` draws, in the line protocol (`wire`) or S3 (`s3_wire`), and record a
  history.
* `environment` provides networks that can fail (`tun_network`, `proxy_network`), small disks and the `servers`.
* `failover` measures how long no client can write when a leader is killed.
* `databases` lets two mounts commit to SQLite under faults, with `database_writer`.
"""
