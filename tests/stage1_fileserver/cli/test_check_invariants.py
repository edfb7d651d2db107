"""``bin/fileserver check`` checks the invariants of the store that it has replayed."""

from __future__ import annotations

from click.testing import CliRunner

from fileserver.cli.fileserver_check import check
from fileserver.store.tables.files.file_table import FileTable
from tests.support.released_data import ARCHIVES, unpack


def test_a_wrong_total_is_reported(tmp_path, monkeypatch):
    unpack(ARCHIVES[0], tmp_path)
    arguments = [str(tmp_path / "server-1")]
    assert CliRunner().invoke(check, arguments).exit_code == 0
    put = FileTable.put

    def miscounting(table, *arguments):
        put(table, *arguments)
        table.content_bytes += 1

    monkeypatch.setattr(FileTable, "put", miscounting)
    result = CliRunner().invoke(check, arguments)
    assert result.exit_code == 1
    assert "INCONSISTENT" in result.output
    assert "the bytes of all files: found" in result.output
