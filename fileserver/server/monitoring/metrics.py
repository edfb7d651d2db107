"""The text of ``/metrics``: a server's numbers for Prometheus.

The parts of the server count with plain integers, which costs them next to nothing. Everything is collected here when
somebody asks for it.

Programs and dashboards depend on every name. A better one is added next to the old one, whose help text then names it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

import attrs
from prometheus_client import ProcessCollector
from prometheus_client.metrics_core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    InfoMetricFamily,
    Metric,
)
from prometheus_client.registry import Collector

from fileserver import __version__
from fileserver.config import ClusterConfig
from fileserver.host.http.probes import why_unhealthy
from fileserver.host.monitoring.exposition import add_histogram, labelled, text_of
from fileserver.host.ports.tls import TlsContexts
from fileserver.model.errors import Busy, NotApplied, OutcomeUnknown, Redirect
from fileserver.model.health.problems import SEVERITIES, problems_of
from fileserver.model.health.status import ServerStatus
from fileserver.server.backend.cluster_backend import ClusterBackend
from fileserver.server.backend.domain_status import usable_until_us
from fileserver.server.backend.rankings import Rankings
from fileserver.server.frontends.client_loop import ClientLoop
from fileserver.server.monitoring.usage_metrics import usage_metrics
from fileserver.server.service.accounting.answer_times import AnswerTimes
from raftnode.network.transport import Transport
from raftnode.node.node import Node
from raftnode.storage.storage import Storage

_FAILURE_LABELS: Final = {
    NotApplied: "not_applied",
    OutcomeUnknown: "outcome_unknown",
    Busy: "busy",
    Redirect: "redirect",
}
STATUS_HELP: Final = {
    "id": "This server's id.",
    "leader": "The leader's id; missing while no leader is known.",
    "term": "Raft's term, which grows with each election.",
    "commit_index": "The last log entry that this server knows to be committed.",
    "applied_index": "The last log entry that this server has applied.",
    "first_index": "The oldest log entry that this server keeps.",
    "last_index": "The last log entry that this server has.",
    "behind_entries": "Log entries that this server knows to be committed, but hasn't applied.",
    "may_have_forgotten": "1 if this server began without data or with damaged files, and its vote doesn't count yet.",
    "version": "The version of the last change.",
    "files": "The number of files.",
    "bytes": "The size of all files.",
    "clock_skew_seconds": "How far this server's wall clock is ahead of the cluster's date; negative if behind.",
    "encrypted_disks": "1 if the operator has declared this server's disk encrypted.",
    "open_to_anyone": "1 if init has made the cluster, and clients can change files without signing in.",
    "disk_full": "1 if this server's disk has no room for further changes.",
    "disk_wait_seconds": "How long the current flush of the log or of content has been pending; 0 if there is none.",
    "read_only": "1 if the cluster refuses changes because disks are full.",
    "memory_full": "1 if this server has too little memory for further changes.",
    "no_room_for_small_files": "1 if small files have to leave memory, and this server's disk has no room to spare.",
    "backup_age_max_seconds": "An older last backup is a problem; 0 if none is too old.",
    "has_backup_user": "1 if a user has the permission for backups, so that an overdue one fails the health command.",
    "fullest_quota_ratio": "The used share of the fullest quota: 1 at its limit, and 0 without quotas.",
    "gateway_silent_seconds": "How long the process that serves HTTP and S3 hasn't answered; 0 while it works.",
    "members_index": "The log entry with the last change of members; 0 if there was none.",
    "members_restricted": "1 if only the operator may create join tokens and change the members.",
}
"""What the numbers in a server's status mean."""
_EXPORTED_IN_SECONDS: Final = ("clock", "save_us")
"""The numbers in the status that ``quintet_clock_seconds`` and ``quintet_flush_seconds`` stand for."""
SERVER_HELP: Final = {
    "voter": "1 if the server has a vote.",
    "wanted": "1 if the server has a vote when the present change of members is complete.",
    "match_index": "The last log entry that the server is known to have on disk. Only the leader knows.",
    "alive": "1 if the server has answered the leader within an election timeout. Only the leader knows.",
}
"""Help texts of the numbers that a status has for each server of the cluster."""
CONTENT_HELP: Final = {
    "disk_bytes": "Large content on this server's disk.",
    "cached_bytes": "The part of the large content on disk that is in memory, too.",
    "unsaved_bytes": "Large content that waits in memory to be written to a file of its own.",
    "missing_bytes": "Large content that this server has yet to fetch in order to catch up.",
    "replicating_bytes": "Large content that was uploaded to this server, and isn't on a majority yet.",
    "damaged_files": "Files of large content that are damaged or missing, and haven't been repaired yet.",
}
"""Help texts of the numbers in the status's ``content``."""
SURVEY_SHARE: Final = 0.01
"""Scrapes never end, so their surveys of the directory get only this share of the time."""
_gauge: Final = GaugeMetricFamily
FAILURES_HELP: Final = "Requests that got no result, by what is known about them."


@attrs.frozen(slots=False)
class Metrics(Collector):
    """Collects the numbers of a running server."""

    _config: ClusterConfig
    _backend: ClusterBackend
    _node: Node
    _storage: Storage
    _transport: Transport
    _clients: ClientLoop
    _encryption: TlsContexts
    _first_term: int = attrs.Factory(lambda self: self._node.raft.current_term, takes_self=True)
    """The term at the start, from which elections are counted."""
    _process: ProcessCollector = attrs.field(factory=lambda: ProcessCollector(registry=None), init=False)
    _rankings: Rankings = attrs.field(factory=Rankings, init=False)

    def text(self) -> str:
        """Return everything in Prometheus's text format."""
        return text_of(self)

    def collect(self) -> Iterator[Metric]:
        """See `Collector`."""
        status = ServerStatus.parse(self._backend.status())
        yield from status_metrics(status)
        yield from server_metrics(status)
        yield problem_metric(status)
        yield standby_metric(status)
        yield webhook_metric(status)
        yield from self._raft_metrics()
        yield from self._peer_metrics()
        yield from self._client_metrics()
        yield from self._certificate_metrics()
        meaning = "When the last backup was completed, as a Unix time; 0 if there was none."
        yield _gauge("quintet_last_backup_timestamp_seconds", meaning, self._backend.store.last_backup_us / 1e6)
        yield from self._space_metrics()
        yield self._directory_metric()
        activity = self._clients.service.activity
        activity.collect_all()
        meaning = "Requests of clients, without probes and scrapes."
        yield labelled(CounterMetricFamily, "quintet_client_requests", meaning, "protocol", activity.requests)
        meaning = "Those that were refused or failed, as for a wrong key or a full quota. A missing file is no error."
        yield labelled(CounterMetricFamily, "quintet_client_errors", meaning, "protocol", activity.errors)
        counts = self._clients.service.access.counts
        yield from usage_metrics(self._backend.store, counts, self._rankings, with_names=self._config.metric_names)
        yield from self._content_metrics(status.content.json)
        yield from self._process.collect()

    def _raft_metrics(self) -> Iterator[Metric]:
        raft = self._node.raft
        submissions = self._node.submissions
        elections = raft.current_term - self._first_term
        yield CounterMetricFamily("quintet_elections", "Elections since this server started.", elections)
        flushes = HistogramMetricFamily("quintet_flush_seconds", "How long it took to write and flush the log.")
        add_histogram(flushes, (), self._node.disk_speed.durations)
        yield flushes
        yield _gauge("quintet_pending_batches", "Batches of changes that wait for the cluster.", len(submissions))
        yield _gauge("quintet_pending_bytes", "The size of these batches.", submissions.pending_bytes)

    def _peer_metrics(self) -> Iterator[Metric]:
        peers = self._transport.peers
        connected = self._transport.connected
        is_connected = {peer: peer in connected for peer in peers}
        yield _per_server("quintet_peer_connected", "1 if this server is connected to the other one.", is_connected)
        meaning = "Messages that wait for the network to the other server."
        yield _per_server("quintet_peer_queued_bytes", meaning, {it: self._transport.queued_bytes(it) for it in peers})

    def _client_metrics(self) -> Iterator[Metric]:
        clients = self._clients
        service = clients.service
        yield request_times(self._backend.answer_times)
        failures = {label: service.failures[kind] for kind, label in _FAILURE_LABELS.items()}
        yield labelled(CounterMetricFamily, "quintet_failed_requests", FAILURES_HELP, "outcome", failures)
        meaning = "Turns of the event loop that took more than 100 ms of processor time."
        yield CounterMetricFamily("quintet_slow_turns", meaning, service.slow_turns.count)
        yield _gauge("quintet_client_connections", "Open connections of clients.", clients.connections)
        yield _gauge("quintet_client_connections_max", "How many there may be.", clients.connections_max)
        yield _gauge("quintet_watches", "Clients that watch for changes.", service.watches.count)
        yield _gauge(
            "quintet_upload_bytes", "Memory that large files take on their way.", service.stagings.memory.used_bytes
        )

    def _certificate_metrics(self) -> Iterator[Metric]:
        name = "quintet_certificate_expiry_timestamp_seconds"
        meaning = "When the certificate of a port or one of its authorities expires, as a Unix time."
        expires_at = self._encryption.expires_at
        if domains := self._backend.store.served_domains:
            expires_at["domain"] = min(map(usable_until_us, domains)) / 1e6
        yield labelled(_gauge, name, meaning, "port", expires_at)

    def _space_metrics(self) -> Iterator[Metric]:
        snapshot = self._storage.snapshots.latest
        memory = self._backend.memory
        disk = self._backend.disk
        net = self._backend.store.net.rows
        for name, what, amount in (
            ("quintet_log_bytes", "The size of the log on disk.", self._storage.log_bytes),
            ("quintet_snapshot_bytes", "The size of the newest snapshot.", snapshot.size_bytes if snapshot else 0),
            ("quintet_memory_free_bytes", "Memory that this server can still use.", memory.free_bytes),
            ("quintet_memory_reserve_bytes", "With less free memory, changes are refused.", memory.reserve_bytes),
            ("quintet_disk_free_bytes", "Free space on the disk of this server's data.", disk.free_bytes),
            ("quintet_disk_size_bytes", "The size of that disk.", disk.size_bytes),
            ("quintet_disk_free_inodes", "How many more files fit on that disk.", disk.free_inodes),
            ("quintet_disk_inodes", "How many files fit on that disk in total.", disk.inodes),
            ("quintet_safety_net_versions", "The versions that the safety net holds.", net.versions),
            ("quintet_safety_net_bytes", "The size of their content.", net.charged_bytes),
        ):
            if amount is not None:
                yield _gauge(name, what, amount)

    def _directory_metric(self) -> Metric:
        meaning = "What takes the space in this server's directory. It is measured after a scrape, for the next ones."
        survey: Mapping[str, Any] = self._backend.survey.ask(SURVEY_SHARE) or {}
        return labelled(_gauge, "quintet_directory_bytes", meaning, "part", survey.get("bytes", {}))

    def _content_metrics(self, content: Mapping[str, int]) -> Iterator[Metric]:
        blobs = self._backend.blobs
        for key, value in content.items():
            yield _gauge(f"quintet_content_{key}", CONTENT_HELP[key], value)
        for name, what, count in (
            ("damage", "Files of large content that were found damaged or missing.", blobs.writer.damage_count),
            ("repairs", "Damaged or missing files of large content that were replaced.", blobs.writer.repair_count),
            ("read_bytes", "Large content that was read from disk, also to check it.", blobs.reader.read_bytes),
            ("fetched_bytes", "Large content that was fetched from other servers.", blobs.exchange.fetched_bytes),
            ("scrubs", "Completed checks of all large content on disk.", blobs.scrubber.passes),
        ):
            yield CounterMetricFamily(f"quintet_content_{name}", what, count)


def status_metrics(status: ServerStatus) -> Iterator[Metric]:
    """Yield each number of a status as a gauge ``quintet_<key>``, and what follows from them.

    Strings become labels of ``quintet_info``. The state hash isn't one of them, since every change would start a new
    time series.
    """
    info = {"cluster": status.cluster, "id": str(status.id), "role": str(status.role)}
    yield InfoMetricFamily("quintet", "What this server is; always 1.", info)
    yield InfoMetricFamily("quintet_build", "What this server runs; always 1.", {"version": __version__})
    yield _gauge("quintet_healthy", "1 if this server can serve requests.", why_unhealthy(status) is None)
    yield _gauge("quintet_has_leader", "1 if this server knows a leader.", status.leader is not None)
    yield _gauge("quintet_clock_seconds", "The cluster clock.", status.clock)
    for key, value in status.json.items():
        if isinstance(value, (int, float)) and key not in _EXPORTED_IN_SECONDS:
            yield _gauge(f"quintet_{key}", STATUS_HELP.get(key, f"`{key}` in the status."), value)


def problem_metric(status: ServerStatus) -> Metric:
    """Return a gauge for each kind of problem, also for those that the server doesn't have."""
    meaning = "1 if this server has a problem of this kind. /health describes it, and says what to do."
    metric = GaugeMetricFamily("quintet_problem", meaning, labels=["kind", "severity"])
    present = {problem.kind for problem in problems_of(status)}
    for kind, severity in SEVERITIES.items():
        metric.add_metric([kind, severity], kind in present)
    return metric


def standby_metric(status: ServerStatus) -> Metric:
    """Return the lag of each standby. Prefixes are private, so the slowest one stands for its address."""
    meaning = "The replication lag of a standby. It keeps growing while its copy is stopped."
    return _lag_metric("standby", meaning, [(each.address, each.lag_seconds) for each in status.standbys])


def webhook_metric(status: ServerStatus) -> Metric:
    """Return the lag of each webhook, by its id."""
    meaning = "How long a webhook's oldest undelivered event has waited. It keeps growing while the webhook is stopped."
    return _lag_metric("webhook", meaning, [(each.id, each.behind_seconds) for each in status.webhooks])


def _lag_metric(label: str, meaning: str, lags: list[tuple[str, float]]) -> Metric:
    metric = GaugeMetricFamily(f"quintet_{label}_behind_seconds", meaning, labels=[label])
    largest = dict(sorted(lags))
    for name, seconds in largest.items():
        metric.add_metric([name], seconds)
    return metric


def server_metrics(status: ServerStatus) -> Iterator[Metric]:
    """Yield what a status says about each server, with the server's id as a label."""
    servers = status.servers
    for key in dict.fromkeys(key for server in servers for key in server.json if key != "id"):
        reported = {server.id: server.json.get(key) for server in servers}
        values = {server_id: value for server_id, value in reported.items() if isinstance(value, (int, float))}
        if values:
            yield _per_server(f"quintet_server_{key}", SERVER_HELP.get(key, f"`{key}` in the status."), values)
    lag = {server.id: status.last_index - server.match_index for server in servers if server.match_index is not None}
    yield _per_server("quintet_server_lag_entries", "Log entries that the server lacks. Only the leader knows.", lag)


def request_times(times: AnswerTimes) -> Metric:
    """Return the response times of each kind of request."""
    metric = HistogramMetricFamily("quintet_request_seconds", "How long clients waited for answers.", labels=["kind"])
    for field in attrs.fields(AnswerTimes):
        add_histogram(metric, (field.name,), getattr(times, field.name))
    return metric


def _per_server(name: str, what: str, values: Mapping[int, float]) -> Metric:
    return labelled(_gauge, name, what, "server", values)
