"""``bin/torture`` removes the directories of runs that were killed, and nothing else."""

import shutil
import tempfile

from lab.cli.torture import remove_leftovers, temporary_directory
from lab.torture.network import namespaces

NO_PROCESS = 2**22 + 1
"""Linux has no higher process ids than 2**22."""


def test_only_the_directory_of_a_killed_run_is_removed(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    results = tmp_path / f"quintet-torture-{NO_PROCESS}-results"
    results.mkdir()
    with temporary_directory() as running:
        monkeypatch.setenv(namespaces.INSIDE_VARIABLE, str(NO_PROCESS))
        with temporary_directory() as killed:
            saved = shutil.copytree(killed, killed.with_name(f"{killed.name}-saved"))
            remove_leftovers()
            assert {*tmp_path.iterdir()} == {results, running, saved}
