"""A backup takes the rules, the kept versions and the past to a new cluster."""

from __future__ import annotations

from io import BytesIO
from random import Random

from fileserver.backup.restoring import check, restore
from fileserver.backup.saving import save
from fileserver.client import Client
from fileserver.client.session import rule_set_in, run, versions_in
from fileserver.model.commands import Proposal, SetRule
from fileserver.model.files import without_origin
from fileserver.model.keeping.kept import At, Version
from fileserver.model.queries import ListAllVersions, ListRules, Read
from tests.stage1_fileserver.backup.test_restoring import backup
from tests.stage1_fileserver.backup.test_saving import Count
from tests.support.standalone import standalone_server


def everything(client: Client) -> tuple:
    versions = versions_in(run(client.session.call(ListAllVersions(100))))
    contents = [client.read(it.name, version=it.file.version) for it in versions if not it.is_deletion]
    return versions, contents, rule_set_in(run(client.session.call(ListRules())))


def as_restored(version: Version) -> Version:
    """Drop what a backup doesn't have: the identity, and the date of a rename."""
    file = version.file._replace(attributes=without_origin(version.file.attributes))
    return version._replace(file=file, renamed_us=0)


def test_a_restored_cluster_has_the_same_versions():
    file = BytesIO()
    with standalone_server() as address, Client([address], name="anna") as client:
        client.write("s/a", b"older than the rule", attributes={"mode": "0600"})
        run(client.session.call(Proposal((SetRule(b"s/", 1, 0, 9),))))
        client.write("s/a", b"x" * 300_000)
        client.append("s/a", b"y" * 300_000)
        client.rename("s/a", "s/b c")
        client.delete("s/b c")
        expected = everything(client)
        save(client, file, Count())
    assert file.getvalue().startswith(b"quintet backup 3\n")
    file.seek(0)
    with standalone_server() as address, Client([address]) as client:
        assert restore(client, file, Count()).files == 0
        found = everything(client)
        assert [*map(as_restored, expected[0])] == found[0]
        assert expected[1:] == found[1:]
        assert run(client.session.call(Read(b"s/a", At(2)))).file.size == 300_000


def test_a_backup_has_only_what_patches_have_overwritten():
    file, size = BytesIO(), 1_000_000
    with standalone_server() as address, Client([address]) as client:
        client.keep("s/")
        client.write("s/a", Random(0).randbytes(size))
        for offset in range(9):
            client.patch("s/a", offset, b"short")
        client.patch("s/a", 5, b"z" * 200_000)  # The ranges in this undo record must not end up in a blob.
        client.truncate("s/a", size - 9)
        expected = everything(client)[1]
        save(client, file, Count())
    assert file.tell() < 3 * size
    file.seek(0)
    with standalone_server() as address, Client([address]) as client:
        restore(client, file, Count())
        assert everything(client)[1] == expected


def test_a_lost_version_leaves_a_gap_in_the_past():
    settings = b"keep 1 0 0 0 0 0 0 0 s/\nrows 1\n"
    dump = b"SETTINGS %d\r\n%b\r\nDUMP 9 1\r\nLOST s/a\t18,1,1,5,7,8,0,3,\r\nEND\r\n" % (len(settings), settings)
    found = check(backup(dump, has_details=True))
    assert (found.files, found.lost, found.settings.rule_set.gaps) == (0, (), [(b"s/a", ((0, 0), (7, 8)))])
