"""`put` and `get` as methods. The tests of ``bin/fs`` cover what they do with each kind of file."""

import asyncio
import os
import pickle
import subprocess
import sys
import threading

import anyio
import pytest
import trio

from fileserver import testing
from fileserver.client import AsyncClient, Client, IncompleteError, NoSuchFileError, Summary

FILES = {"a b": b"1", "a%20b": b"22", "deep/large": bytes(300_000), "x.log": b""}


@pytest.fixture(scope="module")
def cluster():
    with testing.cluster() as running:
        yield running


@pytest.fixture
def client(cluster):
    with Client(cluster.servers) as ours:
        yield ours


@pytest.fixture
def top(request):
    return f"{request.node.name}/"


@pytest.fixture
def source(tmp_path):
    for path, content in FILES.items():
        (tmp_path / "source" / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "source" / path).write_bytes(content)
    return tmp_path / "source"


def tree(directory):
    return {str(each.relative_to(directory)): each.read_bytes() for each in directory.rglob("*") if each.is_file()}


def test_there_and_back(cluster, make_client, source, top, tmp_path):
    target, everything = tmp_path / "target", Summary([top + each for each in FILES], size_bytes=300_003)
    with make_client(cluster.servers, name="anna") as client:
        assert client.put(source, top, dry_run=True) == everything
        assert not client.exists(top)
        assert client.put(source, top) == everything
        assert client.put(str(source), top[:-1]) == Summary(unchanged=4)
        assert client.put(source, top, force=True) == everything
        assert {each.client for each in client.log(top)} == {"anna"}
        assert client.get(top, target).transferred == [f"{target}/{each}" for each in FILES]
        assert tree(target) == FILES
        (source / "a b").unlink()
        (source / "x.log").unlink()
        assert client.put(source, top, delete=True, exclude="*.log") == Summary(deleted=[f"{top}a b"], unchanged=2)
        (target / "mine").touch()
        assert client.get(top, target, delete=True, exclude=["mine"]).deleted == [f"{target}/a b"]
        with pytest.raises(NoSuchFileError):
            client.get(f"{top}typo/", target, delete=True)
    assert {*tree(target)} == {"a%20b", "deep/large", "x.log", "mine"}


def test_single_files_and_default_names(client, source, top, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert client.put("source/a b", top).transferred == [f"{top}a b"]
    assert client.put(source).transferred == [f"source/{each}" for each in FILES]
    client.get(f"{top}a b")
    assert (tmp_path / "a b").read_bytes() == b"1"


@pytest.mark.linux("file names that aren't UTF-8")
def test_files_that_fail_are_raised_after_the_others_are_done(client, source, top):
    os.mkfifo(source / "pipe")
    (source / os.fsdecode(b"\xff")).touch()
    with pytest.raises(IncompleteError, match=r"and 1 more") as caught:
        client.put(source, top)
    summary = pickle.loads(pickle.dumps(caught.value)).summary
    assert {*summary.failed} == {f"{source}/pipe", f"{source}/\udcff"}
    assert summary.transferred == [each.path for each in client.list(top)] == [top + each for each in FILES]


def test_links_to_the_outside_need_an_option(client, source, top, tmp_path):
    (source / "link").symlink_to("../elsewhere")
    client.put(source, top)
    with pytest.raises(IncompleteError, match="symbolic link"):
        client.get(top, tmp_path / "target")
    assert client.get(top, tmp_path / "target", all_links=True).transferred == [f"{tmp_path}/target/link"]


def test_wrong_arguments_change_nothing(client, source, top):
    version = client.write(top, "")
    for call, kind, why in (
        (lambda: client.put(source / "missing", top, delete=True), FileNotFoundError, "missing"),
        (lambda: client.put("", top), ValueError, "the local path is empty"),
        (lambda: client.get(top, ""), ValueError, "the local path is empty"),
        (lambda: client.put(source, "", delete=True), ValueError, "every other file of the cluster"),
        (lambda: client.put(source / "a b", top, delete=True), ValueError, "not for single files"),
        (lambda: client.put(source, top, exclude="[a"), ValueError, "unfinished"),
        (lambda: client.get(source, top), TypeError, "a path in the cluster must be str or bytes"),
    ):
        with pytest.raises(kind, match=why):
            call()
    assert client.status()["version"] == version


def test_a_blocking_client_works_inside_an_event_loop(client, source, top):
    async def notebook():
        return client.put(source, top)

    assert len(asyncio.run(notebook()).transferred) == len(FILES)


def fill(client, top):
    with client.transaction() as transaction:
        for number in range(300):
            transaction.write(f"{top}{number}", str(number))


@pytest.fixture
def held_flush(monkeypatch):
    """Hold up the first flush of a group of temporary files. Return the events for its beginning and its end."""
    has_begun, may_end = threading.Event(), threading.Event()

    def flush(_descriptor):
        if not has_begun.is_set():
            has_begun.set()
            may_end.wait()

    monkeypatch.setattr("fileserver.client.transfer.target.flush_whole", flush)
    yield has_begun, may_end
    may_end.set()


@pytest.mark.parametrize("library", ["trio", "asyncio"])
def test_a_cancelled_get_has_cleaned_up_when_it_returns(cluster, client, top, tmp_path, library):
    fill(client, top)
    threads = {*threading.enumerate()}

    async def cancel_at_first_file(cancel):
        while not os.listdir(tmp_path):
            await anyio.lowlevel.checkpoint()
        cancel()

    async def under_trio():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(AsyncClient(cluster.servers).get, top, tmp_path)
            await cancel_at_first_file(nursery.cancel_scope.cancel)

    async def under_asyncio():
        task = asyncio.create_task(AsyncClient(cluster.servers).get(top, tmp_path))
        await cancel_at_first_file(task.cancel)
        await asyncio.wait([task])

    trio.run(under_trio) if library == "trio" else asyncio.run(under_asyncio())
    assert all(name == content.decode() for name, content in tree(tmp_path).items())
    assert not [each for each in {*threading.enumerate()} - threads if "portal" in each.name]
    client.get(top, tmp_path)
    assert len(tree(tmp_path)) == 300


async def test_two_downloads_into_one_directory_leave_each_other_alone(cluster, client, top, tmp_path, held_flush):
    has_begun, may_end = held_flush
    fill(client, f"{top}many/")
    client.write(f"{top}one", "")
    async with AsyncClient(cluster.servers) as shared, trio.open_nursery() as nursery:
        nursery.start_soon(shared.get, f"{top}many/", tmp_path)
        await trio.to_thread.run_sync(has_begun.wait, 60)
        await shared.get(f"{top}one", tmp_path)
        may_end.set()
    assert len(tree(tmp_path)) == 301


def test_importing_the_client_does_not_import_what_only_trees_need():
    code = "import sys, fileserver.client; print([m for m in sys.modules if m == 'anyio' or 'client.transfer' in m])"
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, check=True).stdout == b"[]\n"
