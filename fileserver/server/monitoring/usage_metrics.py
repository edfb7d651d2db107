"""Metrics for each quota, rule and user.

A private network can read ``/metrics`` without signing in, so these series exist only if the configuration asks for
names. Only the largest of each kind are exported, which bounds the number of time series.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Final

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric
from sortedcontainers import SortedList

from fileserver.host.monitoring.exposition import labelled
from fileserver.model.files import Name
from fileserver.model.quotas import Quota
from fileserver.server.backend.rankings import Rankings
from fileserver.server.service.accounting.user_counts import UserCounts
from fileserver.store.store import Store

MEASURED_RULES_MAX: Final = 1000
"""Adding up what a rule keeps takes some microseconds, during which the server answers nobody."""


def usage_metrics(store: Store, counts: UserCounts, rankings: Rankings, *, with_names: bool) -> Iterator[Metric]:
    """Yield the numbers of quotas and rules, and ``with_names`` the metrics of all three kinds."""

    def largest(kind: str, names: SortedList, size: Callable[[Name], float]) -> dict[str, Name]:
        """Return the names to export, by their labels."""
        found = rankings.search(kind, names, size)
        return {it.decode("utf-8", "backslashreplace"): it for it in found}

    quotas = store.table.quotas
    rules = store.kept.rules.by_prefix
    yield GaugeMetricFamily("quintet_quotas", "The number of quotas.", len(quotas.by_prefix))
    yield GaugeMetricFamily("quintet_rules", "The number of rules that keep versions.", len(rules))
    if not with_names:
        return
    fullest = largest("quotas", quotas.prefixes, lambda prefix: quotas.by_prefix[prefix].fullness)
    yield from _quota_metrics(fullest, quotas.by_prefix)
    kept = store.kept.usages(sorted(rules)[:MEASURED_RULES_MAX])
    yield from _rule_metrics(largest("rules", SortedList(kept), lambda prefix: kept[prefix][1]), kept)
    busiest = largest("users", store.users.names, lambda name: counts.reads[name] + counts.changes[name])
    yield from _user_metrics(busiest, counts)


def _quota_metrics(chosen: Mapping[str, Name], quotas: Mapping[Name, Quota]) -> Iterator[Metric]:
    numbers: dict[tuple[str, str], Callable[[Quota], int]] = {
        ("used_bytes", "The bytes that count for a quota."): lambda quota: quota.shown_bytes + quota.unused_bytes,
        ("max_bytes", "The limit for these bytes; 0 means none."): lambda quota: quota.bytes_max,
        ("used_files", "The files and kept versions that count for a quota."): lambda quota: quota.used_files,
        ("max_files", "The limit for these files; 0 means none."): lambda quota: quota.files_max,
    }
    for (name, meaning), number_of in numbers.items():
        values = {label: number_of(quotas[prefix]) for label, prefix in chosen.items()}
        yield labelled(GaugeMetricFamily, f"quintet_quota_{name}", meaning, "quota", values)


def _rule_metrics(chosen: Mapping[str, Name], kept: Mapping[Name, tuple[int, int]]) -> Iterator[Metric]:
    meanings = {"versions": "Kept versions under a rule's prefix.", "bytes": "The size of these versions."}
    for at, (name, meaning) in enumerate(meanings.items()):
        values = {label: kept[prefix][at] for label, prefix in chosen.items()}
        yield labelled(GaugeMetricFamily, f"quintet_rule_kept_{name}", meaning, "rule", values)


def _user_metrics(chosen: Mapping[str, Name], counts: UserCounts) -> Iterator[Metric]:
    requests = CounterMetricFamily(
        "quintet_user_requests", "A user's requests to this server.", labels=["user", "kind"]
    )
    limited = CounterMetricFamily("quintet_user_limited", "Requests that exceeded a user's limit.", labels=["user"])
    for label, name in chosen.items():
        requests.add_metric([label, "reads"], counts.reads[name])
        requests.add_metric([label, "changes"], counts.changes[name])
        limited.add_metric([label], counts.limited[name])
    yield from (requests, limited)
