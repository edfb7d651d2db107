"""Reads /metrics as Prometheus does."""

from __future__ import annotations

from urllib.request import urlopen

import trio
from prometheus_client.parser import text_string_to_metric_families

from tests.support.clusters import ProcessCluster, eventually


class Samples(dict[str, dict[frozenset[tuple[str, str]], float]]):
    """The values of one scrape by name and labels."""

    def value(self, name: str, **labels: str) -> float:
        """Return the value of the sample with exactly these labels."""
        return self[name][frozenset(labels.items())]

    def labels(self, name: str) -> set[str]:
        """Return the names of the labels that a metric has."""
        return {label for labels in self[name] for label, _ in labels}


async def metrics_text(cluster: ProcessCluster, server_id: int) -> str:
    """Return the text of a server's /metrics."""

    def read() -> str:
        with urlopen(f"http://127.0.0.1:{cluster.port(server_id) + 100}/metrics", timeout=10) as response:
            text: bytes = response.read()
            return text.decode()

    return await trio.to_thread.run_sync(read)


async def scrape(cluster: ProcessCluster, server_id: int) -> Samples:
    """Return what a server exports."""
    samples = Samples()
    for family in text_string_to_metric_families(await metrics_text(cluster, server_id)):
        if not family.samples:
            samples[family.name] = {}  # For example certificates, in a cluster without any.
        for sample in family.samples:
            samples.setdefault(sample.name, {})[frozenset(sample.labels.items())] = sample.value
    return samples


async def scrape_leader(cluster: ProcessCluster) -> Samples:
    """Return what the leader exports. If there was an election in the meantime, ask the new one."""

    async def look() -> Samples | None:
        leader = await cluster.leader()
        await metrics_text(cluster, leader)  # The first response over HTTP is counted afterwards.
        samples = await scrape(cluster, leader)
        return samples if any(("role", "leader") in labels for labels in samples["quintet_info"]) else None

    return await eventually("a server exports its metrics while it leads", look)
