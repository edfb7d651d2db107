"""A whole cluster on one machine: what ``bin/start_cluster`` runs.

:mod:`~fileserver.local_cluster.directory` prepares the cluster's directory, then
:mod:`~fileserver.local_cluster.supervisor` starts the servers, waits until they are ready, and stops them.
:mod:`~fileserver.local_cluster.registry` lets ``bin/fs`` find them, and also servers that were started in other ways
(:mod:`~fileserver.local_cluster.local_server`). Programs that kill and restart servers themselves use
:mod:`~fileserver.local_cluster.processes` instead of the supervisor.
"""
