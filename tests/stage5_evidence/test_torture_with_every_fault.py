"""A short torture run with every kind of fault, and proxies between the servers."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.linearizability.checker import check
from tests.stage5_evidence.torturing import ALL_KINDS, RUN_SECONDS, answered_in, kinds_in, left_out, torture
from tests.support.history_files import load_history

pytestmark = [pytest.mark.slow, pytest.mark.timeout(RUN_SECONDS + 30)]
SEED_OF_EVERY_KIND = 150
"""With this seed, 27 seconds have every kind of fault."""


def test_one_of_each_fault_on_three_servers_with_proxies(tmp_path: Path) -> None:
    kept = tmp_path / "kept"
    output = torture(
        *("--proxy", "--servers", "3", "--clients", "4", "--minutes", "0.45", "--seed", str(SEED_OF_EVERY_KIND)),
        *("--rate", "200", "--rate-min", "50", "--stretch", "--artifacts", kept),
    )
    assert kinds_in(output) == ALL_KINDS - left_out(output)
    assert "all servers agree" in output
    assert answered_in(output) >= 27 * 50
    (replay,) = (line for line in output.splitlines() if line.startswith("again: "))
    options = f"--minutes 0.45 --seed {SEED_OF_EVERY_KIND} --servers 3 --clients 4 --rate 200 --rate-min 50"
    assert replay.startswith(f"again: bin/torture {options} --faults ")
    assert replay.endswith(" --stretch --proxy")
    with (kept / "history.jsonl").open() as file:
        assert check(load_history(file), late_slack_us=10**13).is_good
    assert (kept / "plan.txt").read_text().startswith("#1 at ")
    assert (kept / "findings.txt").read_text() == ""
    assert {path.name for path in kept.glob("*.log")} == {"server-1.log", "server-2.log", "server-3.log"}
