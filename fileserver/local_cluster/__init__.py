"""A whole cluster on one machine.

:mod:`~fileserver.local_cluster.directory` prepares the cluster's directory, and
:mod:`~fileserver.local_cluster.launcher` runs its servers: for :mod:`fileserver.testing`, for the lab, and for the
:mod:`~fileserver.local_cluster.supervisor` of ``bin/start_cluster``. :mod:`~fileserver.local_cluster.registry` lets
``bin/fs`` find them, and also servers that were started in other ways (:mod:`~fileserver.local_cluster.local_server`).
"""
