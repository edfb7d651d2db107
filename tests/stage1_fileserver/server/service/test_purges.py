"""No request and no snapshot reveals what was purged, whether a rule or the history had it."""

from __future__ import annotations

import pytest

from fileserver.model.commands import NoteErased, Purge, Write
from tests.support.fake_backend import Client
from tests.support.store.commands import restored

pytestmark = pytest.mark.full

SECRET = b"hunter2"
LEAK = b"write s/a 7\nhunter2\n"
CLEAN = b"write s/a 5\nclean\n"
STORIES = {
    "replaced": LEAK + CLEAN * 3,
    "deleted": LEAK + b"delete s/a\n" + CLEAN,
    "appended": b"write s/a 0\n\nappend s/a 7\nhunter2\nappend s/a 1\n!\n" + CLEAN,
    "patched out": b"write s/a 9\n(hunter2)\npatch s/a 1 7\n*******\n",
    "patched in and out": b"write s/a 9\n(-------)\npatch s/a 1 7\nhunter2\npatch s/a 1 7\n*******\n",
    "cut off": b"write s/a 8\n-hunter2\ntruncate s/a 1\n",
    "within a transaction": b"begin\n" + LEAK + CLEAN + b"commit\n",
    "copied onto itself": LEAK + b"copy s/a s/a\n" + CLEAN,
}


def revealed(client: Client) -> bytes:
    """Ask for each version in every way."""
    requests = b"read s/a %d\n", b"read s/a @%d\n", b"range s/a 0 99 %d\n", b"entry %d\n", b"watch %d\n"
    versions = range(client.backend.store.version + 1)
    return b"".join([Client(client.server).asks(request % version) for request in requests for version in versions])


def saved(client: Client) -> bytes:
    return b"".join(restored(client.backend.store.snapshot()).snapshot())


@pytest.mark.parametrize("purge", [b"purge * 0 s/a\n", b"purge * 1 s/\n", b"purge %d 0 s/a\n" * 4 % (4, 3, 2, 5)])
@pytest.mark.parametrize("rule", [b"", b"keep 1 0 0 s/\n", b"keep 1 0 1 s/\n"])
@pytest.mark.parametrize("story", STORIES)
def test_purged_content_is_gone(story, rule, purge):
    client = Client()
    assert b"ERR" not in client.asks(rule + b"write other 3\nold\n" + STORIES[story] + b"delete other\n")
    untouched = b"read s/a\nread other 1\nlog\nentry %d\n" % (client.backend.store.version - 1)
    before = client.asks(untouched)
    assert SECRET in revealed(client)
    client.asks(purge)
    assert SECRET not in revealed(client) + saved(client)
    assert client.asks(untouched) == before


def test_one_version_goes_alone_and_only_under_its_own_name():
    client = Client()
    client.asks(CLEAN + LEAK + CLEAN * 2 + b"purge 1 0 other\npurge 2 0 s/a\n")
    assert [client.asks(b"read s/a %d\n" % it).split()[-1] for it in (1, 2, 3)] == [b"clean", b"3", b"clean"]


def test_content_that_a_current_file_has_stays_with_that_file():
    client = Client()
    client.asks(b"append s/a 7\nhunter2\nrename s/a b\npurge * 0 s/a\ndelete b\n")
    assert client.asks(b"read s/a 1\n") == client.asks(b"entry 1\n") == b"ERR_GONE 2\r\n"
    assert SECRET in client.asks(b"read b 2\n")


def test_a_version_that_is_replaced_just_after_a_purge_stays():
    client = Client()
    client.asks(LEAK + CLEAN)
    client.backend.apply(Purge(b"s/a"), Write(b"s/a", b"mistake"))
    assert client.asks(b"read s/a 2\n").endswith(b"clean\r\n")


@pytest.mark.parametrize("later", [b"", CLEAN])
def test_deleting_a_version_as_s3_does_drops_its_content(later):
    client = Client()
    assert b"ERR" not in client.asks(b"keep 1 0 0 s/\n" + CLEAN + LEAK + later + b"delete-version s/a 2\n")
    assert SECRET not in revealed(client) + saved(client)


@pytest.mark.parametrize("waits", [False, True])
def test_a_long_history_is_purged_in_steps_and_reveals_nothing_meanwhile(monkeypatch, waits):
    monkeypatch.setattr("fileserver.store.tables.purges.STEP_COST", 1)
    client = Client()
    store = client.backend.store
    client.asks(LEAK * 3 + CLEAN + b"purge * 0 s/a\n")
    assert SECRET not in revealed(client)
    assert client.asks(b"versions s/a\n").count(b'"version"') == 1
    assert not store.begin_to_advance(store.clock_us)
    while waits and not store.begin_to_advance(store.clock_us):
        pass
    client.asks(b"delete s/a\n")
    assert SECRET not in saved(client)
    assert client.asks(b"read s/a 4\n").endswith(b"clean\r\n")


def test_an_unfinished_purge_does_not_claim_the_versions_of_other_files(monkeypatch):
    monkeypatch.setattr("fileserver.store.tables.purges.STEP_COST", 1)
    client = Client()
    client.asks(LEAK + b"write other 0\n\n" + CLEAN + b"purge * 0 s/a\n")
    assert client.asks(b"read s/a 1\n") == b"ERR_GONE 2\r\n"
    assert client.asks(b"read s/a 2\n") == b"ERR_FILE_NOT_FOUND\r\n"


def test_snapshots_say_which_servers_have_yet_to_erase():
    client = Client()
    client.asks(LEAK + CLEAN + b"purge * 0 s/a\n" * 2)
    client.backend.apply(NoteErased(1, 2), NoteErased(1, 1), NoteErased(2, 1), NoteErased(3, 9))
    purges = restored(client.backend.store.snapshot()).purges
    assert (purges.count, purges.erased) == (2, {1: 2, 2: 1})


def test_the_last_of_several_rounds_purges_the_history():
    client = Client()
    client.asks(LEAK + CLEAN + b"keep 1 0 0 s/\n")
    client.backend.apply(*[Write(b"s/a", b"")] * 500)
    assert client.asks(b"purge * 0 s/a\n" * 2) == b"OK 500\r\nOK 1\r\n"  # The safety net has the secret.
    assert SECRET not in saved(client)
