"""``bin/bench uploads``."""

import re

import pytest

from tests.support.programs import program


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


@pytest.mark.slow
def test_a_lone_upload_crosses_the_delayed_links():
    done = program("bench", "uploads", "--only", "lone", "--kib", "200")
    assert done.returncode == 0, done.stderr
    [round_trips] = re.findall(r"200 KiB +(\S+) +(\S+)", done.stdout.decode())
    assert min(map(float, round_trips)) > 0
