"""A server's data is used only with the cluster that it belongs to."""

from pathlib import Path

from fileserver.server.directory import identity


def test_a_founder_is_marked_until_its_first_start(tmp_path: Path) -> None:
    assert not identity.is_founder(tmp_path)
    identity.mark_founder(tmp_path)
    assert identity.is_founder(tmp_path)
    for _ in range(2):
        identity.unmark_founder(tmp_path)
        assert not identity.is_founder(tmp_path)
