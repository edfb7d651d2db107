"""``bin/bench uploads``."""

import re
from types import SimpleNamespace

import pytest

from lab.bench.measurements import distance, uploads
from lab.torture.network.proxy_network import ProxyNetwork
from lab.torture.servers import Servers
from tests.support.programs import invoke, program

LONE_KIB = 200
RARE_ELECTIONS = {"election_timeout_min_us": 3_000_000, "election_timeout_max_us": 4_000_000}


@pytest.mark.slow
@pytest.mark.linux("/proc")
def test_concurrent_uploads_report_renewals_and_the_busiest_thread(tmp_path):
    done = program("bench", "uploads", "--only", "concurrent", "--kib", "200", "--secs", "0.2", "--dir", str(tmp_path))
    assert done.returncode == 0, done.stderr
    [row] = re.findall(r"200 KiB ([\d,. ]+) (?:the .* loop|a worker thread)", done.stdout.decode())
    rate, p50_ms, p99_ms, _, total_ms, busiest_ms = map(float, row.replace(",", "").split())
    assert rate > 0
    assert 0 < p50_ms <= p99_ms
    assert 0 < busiest_ms < total_ms
    assert not list(tmp_path.iterdir())


@pytest.fixture
def traffic_clock(monkeypatch):
    """Give the benchmark a clock that advances by a link's delay for each object's worth of bytes on that link.

    Stalls of the machine don't move it, and heartbeats are too small to pass for an upload.
    """
    now_ns = 0

    class MeteredNetwork(ProxyNetwork):
        def _due_at(self, link, size_bytes):
            nonlocal now_ns
            delay_ns = self._impairments.of(link).delay_us * 1000
            now_ns += delay_ns * size_bytes // (LONE_KIB << 10)
            return super()._due_at(link, size_bytes)

    monkeypatch.setattr(distance, "_PunctualNetwork", MeteredNetwork)
    monkeypatch.setattr(uploads, "time", SimpleNamespace(monotonic_ns=lambda: now_ns))


@pytest.fixture
def rare_elections(monkeypatch):
    """Keep the leader through a stall, since the benchmark fails after an election."""

    def patient_servers(*arguments, settings, **options):
        return Servers(*arguments, settings=settings | RARE_ELECTIONS, **options)

    monkeypatch.setattr(distance, "Servers", patient_servers)


@pytest.mark.slow
@pytest.mark.usefixtures("traffic_clock", "rare_elections")
def test_a_lone_upload_crosses_the_delayed_links():
    done = invoke("bench", "uploads", "--only", "lone", "--kib", str(LONE_KIB))
    assert done.returncode == 0, done.stderr
    [round_trips] = re.findall(rf"{LONE_KIB} KiB +(\S+) +(\S+)", done.stdout.decode())
    # The content must reach at least one other server before the response, which is half a round trip.
    assert min(map(float, round_trips)) >= 0.5
