"""``bin/fs stop`` stops only clusters that allow it, and that the user means."""

from __future__ import annotations

from pathlib import Path

import pytest

from fileserver.config import Address, parse_config
from fileserver.local_cluster import registry
from tests.support.programs import Run, invoke, one_line


def test_a_server_that_clients_may_not_stop(fs: Run) -> None:
    done = fs("stop")
    assert done.returncode == 2
    assert one_line(done).startswith('this server can\'t be stopped by clients: set "allow_stop": true')
    assert fs("write", "still", "here").returncode == 0
    assert not parse_config("1 localhost 8080").allow_stop


def test_a_cluster_that_nobody_has_named_is_not_stopped(
    alone: Address, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It has the usual addresses, but may have been started by somebody else."""
    monkeypatch.setattr(registry, "USUAL_SERVERS", (alone,))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.delenv("QUINTET_SERVERS", raising=False)
    done = invoke("fs", "stop")
    assert done.returncode == 2
    assert one_line(done).startswith("no cluster was started with bin/start_cluster here; name the servers")
