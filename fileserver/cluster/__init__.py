"""Executing requests through the cluster: timeouts, read barriers, members, and the server's status.

Start with :class:`~fileserver.cluster.cluster_backend.ClusterBackend`. It stands between the service
(:mod:`fileserver.service`) and the node (:mod:`raftnode.node.node`).
"""
