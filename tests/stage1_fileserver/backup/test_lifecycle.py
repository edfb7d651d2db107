"""A restore gives lifecycle rules no chance to delete what it has brought back."""

from __future__ import annotations

from contextlib import closing
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from http.client import HTTPConnection

import pytest

from fileserver import testing
from fileserver.backup.restoring import restore
from fileserver.backup.saving import save
from fileserver.client import Client
from fileserver.client.session import run
from fileserver.model.commands import ImportFile, ImportVersion
from fileserver.model.keeping.kept import DAY_US
from fileserver.model.keeping.lifecycle import LifecycleRule
from tests.support import fake_backend
from tests.support.backups.progress import Count
from tests.support.backups.round_trips import backup, everything
from tests.support.clusters import run_program
from tests.support.standalone import standalone_server
from tests.support.store import commands
from tests.support.store.commands import new_store
from tests.support.store.retention import TODAY_US, lifecycle, prune

pytestmark = pytest.mark.full

SETTINGS = b'keep 1 0 0 0 0 0 0 0 s/\nlifecycle s/ {"id":"old","days":30,"noncurrent_days":30}\n'


@pytest.mark.parametrize(
    "old",
    [
        ImportFile(b"s/a", b"x", 1, modified_us=5),
        ImportVersion(b"s/a", b"x", 1, b"18,1,1,5,2,6,%d,1," % (90 * DAY_US)),
        ImportVersion(b"s/a", b"", 1, b"4,1,1,5,0,0,0,0,"),
    ],
    ids=["file", "version", "marker"],
)
def test_the_days_start_again(old):
    store = new_store()
    steps = commands.begin_import(b"b", 5), commands.propose(old), commands.end_import(b"b", SETTINGS)
    commands.run(store, lifecycle(LifecycleRule("replaced", days=1)), *steps, date_us=TODAY_US)
    store = commands.restored(store.snapshot())
    before = store.files, store.kept.rows
    for days, stays in ((29, True), (32, False)):
        prune(store, days * DAY_US, TODAY_US + days * DAY_US)
        assert ((store.files, store.kept.rows) == before) == stays


def test_clients_do_not_get_the_date_of_the_restore():
    client = fake_backend.Client(fake_backend.Server())
    client.asks(b"import backup 5\r\nimport-end backup %d\r\n%b\r\n" % (len(SETTINGS), SETTINGS))
    assert client.asks(b"rules\r\n").split(b"\r\n")[1] == SETTINGS


def test_s3_announces_the_expiry_that_follows_from_the_restore():
    dump = b"SETTINGS %d\r\n%b\r\nDUMP 2 1\r\nFILE 1 1 0 s/a @7 {}\r\nx\r\nEND\r\n"
    settings = SETTINGS.replace(b"s/", b"shop/")
    with testing.cluster() as cluster, Client([cluster.address(1, "client")]) as client:
        restore(client, backup(dump.replace(b"s/", b"shop/") % (len(settings), settings), has_details=True), Count())
        with closing(HTTPConnection(str(cluster.address(1, "s3")), timeout=60)) as connection:
            connection.request("HEAD", "/shop/a")
            announced = connection.getresponse().headers["x-amz-expiration"].split('"')[1]
    assert (parsedate_to_datetime(announced) - datetime.now(UTC)).days in (29, 30)


def test_a_rule_whose_date_has_passed_is_disabled(tmp_path):
    rules = LifecycleRule("passed", date_us=DAY_US), LifecycleRule("to come", date_us=100_000 * DAY_US)
    with standalone_server() as address, Client([address]) as client, (tmp_path / "backup").open("wb") as file:
        run(client.session.call(lifecycle(*rules)))
        save(client, file, Count())
    with standalone_server() as address, Client([address]) as client:
        done = run_program("fs", "--servers", str(address), "restore", tmp_path / "backup")
        assert [rule.is_enabled for rule in everything(client)[2].lifecycles[b"s/"]] == [False, True]
    assert (done.returncode, "'passed' is now disabled" in done.stderr) == (0, True)
