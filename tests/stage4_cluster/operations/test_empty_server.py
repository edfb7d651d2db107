"""Programs that first ask a server which has lost its disk. Its status shows cluster version 1."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from tests.support.clusters import MakeCluster, eventually, run_program


async def test_put_and_get_still_keep_permissions(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cut_off, working = make_cluster(1, new_cluster=False), make_cluster(1)
    cut_off.launch(1)
    await working.start()
    await eventually("the empty server answers", partial(cut_off.status, 1))
    (tmp_path / "secret").touch(mode=0o600)
    servers = ",".join(f"127.0.0.1:{each.port(1)}" for each in (cut_off, working))
    for command in (("put", tmp_path / "secret", "secret"), ("get", "secret", tmp_path / "copy")):
        done = run_program("fs", "--servers", servers, *command)
        assert done.returncode == 0, done.stderr
    assert (tmp_path / "copy").stat().st_mode & 0o777 == 0o600
