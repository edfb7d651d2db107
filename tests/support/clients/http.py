"""Sends an HTTP request to a cluster, independently of the browser under test."""

from __future__ import annotations

from urllib.request import Request, urlopen

from tests.support.clusters import ProcessCluster


def http(cluster: ProcessCluster, method: str, path: str, body: bytes | None = None, **headers: str) -> bytes:
    """Send a request to the first running server, as another client of the cluster would."""
    url = f"http://127.0.0.1:{cluster.port(cluster.running[0]) + 100}{path}"
    with urlopen(Request(url, body, {k.replace("_", "-"): v for k, v in headers.items()}, method=method)) as response:
        return response.read()
