"""Temporary clusters for the tests of programs that use Quintet; see docs/testing.md.

    with fileserver.testing.cluster(nodes=3) as cluster, Client(cluster.servers) as client:
        cluster.kill(cluster.leader())
        client.write("greeting", "hello")

:mod:`fileserver.pytest_plugin` offers the same as a fixture.
"""

from fileserver.testing.temporary_cluster import Cluster, ClusterError, cluster

__all__ = ["Cluster", "ClusterError", "cluster"]
