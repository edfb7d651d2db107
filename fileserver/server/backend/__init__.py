"""Executing requests through the cluster: timeouts, read barriers, members, and the server's status.

Start with :class:`~fileserver.server.backend.cluster_backend.ClusterBackend`. It stands between the service
(:mod:`fileserver.server.service`) and the node (:mod:`raftnode.node.node`).
"""
