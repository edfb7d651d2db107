"""An undo of more than the history holds leaves an archive if it is interrupted, and its advice recovers the files."""

import random
import re
import socket
import stat
import subprocess
import tarfile
import tempfile
from pathlib import Path

import pytest

from fileserver.client import BadRequestError, Client, GoneError, LockLostError, OutcomeUnknownError, UnknownPastError
from fileserver.client.undo import applying, batches
from fileserver.client.undo.applying import Undo
from fileserver.client.undo.archive import entries_for
from fileserver.model.names import name_of
from tests.support import effort
from tests.support.programs import invoke
from tests.support.protocol.refusals import has_code
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

FILES = {f"top/{number}": bytes([number]) * 4000 for number in range(6)}
ROOT = Path(applying.__file__).parents[3]


@pytest.fixture
def temporary(monkeypatch, tmp_path):
    directory = tmp_path / "temporary files"
    directory.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(directory))
    return directory


@pytest.fixture
def server(released_only):
    with server_without_raft(history_bytes=16_000) as running:
        yield running


@pytest.fixture
def client(server, temporary, monkeypatch):
    monkeypatch.setattr(batches, "BATCH_FILES", 2)
    with Client(server.servers) as client:
        yield client


def delete_by_mistake(client, files=FILES):
    since = max(client.write(name_of(path.encode()), content) for path, content in files.items()) + 1
    client.delete_all("top/")
    return since


def contents(client):
    return {each.path: each.content for each in client.read_all("top/")}


def mode_of(client, path):
    return dict(client.info(path).attributes).get("mode", "").lstrip("0")


def set_quota(server, size_bytes):
    assert invoke("fs", "--servers", server.servers[0], "quota", "top/", "--bytes", size_bytes).returncode == 0


def fail_after(monkeypatch, batches, error):
    """Raise an error in place of the reply to a batch, which has been applied."""
    commit = Undo._commit  # noqa: SLF001

    async def failing(job, batch, versions):
        version = await commit(job, batch, versions)
        if len(job.transactions) + 1 == batches:
            raise error
        return version

    monkeypatch.setattr(Undo, "_commit", failing)


def follow(message):
    """Paste the last advice into a shell. A checkout has bin/fs in place of quintet-fs."""
    command = re.findall(r"bring them back with: (.*)", message)[-1].replace(" quintet-fs ", " bin/fs ")
    return subprocess.run(["sh", "-c", command], cwd=ROOT, capture_output=True, check=False)


def test_a_complete_undo_names_its_archive_and_deletes_it(server, client, temporary):
    done = invoke("fs", "--servers", server.servers[0], "undo", "top/", "--since", delete_by_mistake(client))
    assert (done.returncode, contents(client)) == (0, FILES)
    assert bytes(temporary) in done.stderr
    assert not [*temporary.iterdir()]


def test_an_undo_that_has_changed_nothing_deletes_its_archive(server, client, temporary):
    since = delete_by_mistake(client)
    set_quota(server, 1)
    with pytest.raises(BadRequestError, check=has_code("over_quota")):
        client.undo("top/", since)
    assert not [*temporary.iterdir()]


@pytest.mark.parametrize(
    ("batches", "error"), [(1, OutcomeUnknownError()), (1, KeyboardInterrupt()), (2, LockLostError())], ids=repr
)
def test_the_archive_stays_if_a_batch_may_have_been_applied(client, temporary, monkeypatch, caplog, batches, error):
    since = delete_by_mistake(client)
    fail_after(monkeypatch, batches, error)
    with pytest.raises(type(error)) as raised:
        client.undo("top/", since)
    (path,) = temporary.glob("*/earlier.tar")
    assert str(path) in caplog.text
    assert isinstance(error, KeyboardInterrupt) or str(path) in str(raised.value)
    assert [stat.S_IMODE(each.stat().st_mode) for each in (path.parent, path)] == [0o700, 0o600]
    with tarfile.open(path) as archive:
        assert {name: archive.extractfile(f"files/{name}").read() for name in FILES} == FILES


@pytest.mark.parametrize("batch_bytes", [batches.BATCH_BYTES, 100], ids=["in-memory", "streamed"])
def test_the_advice_recovers_all_files_except_those_changed_meanwhile(server, client, monkeypatch, batch_bytes):
    monkeypatch.setattr(batches, "BATCH_BYTES", batch_bytes)
    client.write("top/replaced", "good")
    client.write("top/session", "token", expires_in_seconds=1000)
    since = delete_by_mistake(client)
    client.write("top/replaced", "bad")
    set_quota(server, 17_000)
    stopped = invoke("fs", "--servers", server.servers[0], "undo", "top/", "--since", since, "--yes")
    assert stopped.returncode == 5
    with pytest.raises(GoneError):
        client.undo("top/", since)
    set_quota(server, 1_000_000)
    client.write("top/5", "somebody's work")
    client.delete("top/0")  # The undo has brought this one back.
    recovery = follow(stopped.stderr.decode())
    assert (recovery.returncode, re.findall(rb"left (\S+) alone", recovery.stderr)) == (5, [b"top/5", b"top/0"])
    expected = FILES | {"top/5": b"somebody's work", "top/replaced": b"good", "top/session": b"token"}
    del expected["top/0"]
    assert contents(client) == expected
    assert client.stat("top/session").expires_in_seconds


def test_the_advice_of_a_python_client_recovers_unusual_names(client, temporary, monkeypatch):
    names = ["../../../out", "-", '"`d`\\x41', "a b\n'$(c)'", "a%20c", "é" * 200, "nul\0", "empty/", "x", "x/y"]
    files = FILES | {f"top/z/{name}": b"" if name.endswith("/") else name.encode() for name in names}
    since = delete_by_mistake(client, files)
    fail_after(monkeypatch, 2, OutcomeUnknownError())
    with pytest.raises(OutcomeUnknownError) as raised:
        client.undo("top/", since)
    recovery = follow(str(raised.value))
    assert recovery.returncode == 0, recovery.stderr
    assert contents(client) == files
    assert len([*temporary.iterdir()]) == 1


def test_only_plain_and_distinct_paths_name_their_entries():
    unusual = [b"/a", b"b/../c", b"d//e", b"./f", b"g/", b"h\\i", b"Case", b"case", b"folder"]
    entries = entries_for([b"folder/a%20b", *unusual])
    assert [*entries.values()] == ["files/folder/a b", *(f"other/{number + 1}" for number in range(len(unusual)))]


def interrupt(client, monkeypatch, since):
    """Stop an undo after two batches, and return its message."""
    fail_after(monkeypatch, 2, OutcomeUnknownError())
    with pytest.raises(OutcomeUnknownError) as raised:
        client.undo("top/", since)
    return str(raised.value)


def test_a_space_is_not_confused_with_its_escape(client, monkeypatch):
    since = delete_by_mistake(client, FILES | {"top/z/a b": b"same"})
    advice = interrupt(client, monkeypatch, since)
    client.write(b"top/z/a%2520b", "same")
    assert follow(advice).returncode == 0
    assert client.read(b"top/z/a%20b").content == b"same"


def test_a_name_cannot_send_control_characters_to_the_terminal(client, monkeypatch):
    path = "top/z/\x1b[2J\nrun this"
    advice = interrupt(client, monkeypatch, delete_by_mistake(client, FILES | {path: b"earlier"}))
    client.write(name_of(path.encode()), "later")
    recovery = follow(advice)
    assert (recovery.returncode, b"\x1b" in recovery.stderr) == (5, False)


@pytest.mark.parametrize("name", ["top/2", "top/5"], ids=["found-back", "written"])
def test_repeating_the_advice_does_not_take_back_a_later_deletion(client, monkeypatch, name):
    advice = interrupt(client, monkeypatch, delete_by_mistake(client))
    assert follow(advice).returncode == 0
    client.delete(name)
    recovery = follow(advice)
    assert (recovery.returncode, re.findall(r"left (\S+) alone", recovery.stderr.decode())) == (5, [name])
    assert not client.exists(name)


def test_the_script_does_not_advise_reviving_a_file_that_may_have_expired(client, monkeypatch):
    client.write("top/-session", "token", expires_in_seconds=1000)
    advice = interrupt(client, monkeypatch, delete_by_mistake(client))
    client.delete("top/-session")
    recovery = follow(advice)
    assert (recovery.returncode, b"has expired" in recovery.stderr, b"/done" in recovery.stderr) == (5, True, False)


def test_the_files_come_back_although_a_later_period_has_taken_back_the_interrupted_undo(server, client):
    since = delete_by_mistake(client)
    set_quota(server, 17_000)
    with pytest.raises(OutcomeUnknownError) as raised:
        client.undo("top/", since)
    advice = str(raised.value)
    set_quota(server, 1_000_000)
    with pytest.raises(UnknownPastError, match="interrupted undo's archive"):
        client.undo("top/", since)
    client.undo("top/", client.stat("top/3").version, allow_loss=True)
    assert "top/3" not in contents(client)
    recovery = follow(advice)
    assert (recovery.returncode, b"you can delete" in recovery.stderr) == (5, False)
    Path(re.search(r"remove (.*), and run this command again", recovery.stderr.decode())[1]).unlink()
    assert (follow(advice).returncode, contents(client)) == (0, FILES)


def test_the_script_stops_if_it_cannot_check_the_files(client, monkeypatch):
    advice = interrupt(client, monkeypatch, delete_by_mistake(client))
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        options = f"--servers=127.0.0.1:{refusing.getsockname()[1]} --timeout=0.2"
        recovery = follow(re.sub(r"--servers \S+", options, advice))
    assert (recovery.returncode, b"alone" in recovery.stderr) == (5, False)


@pytest.mark.parametrize("seed", effort.first(3, range(12)))
def test_after_any_interruption_each_file_is_either_back_or_named(client, monkeypatch, seed):
    rng = random.Random(seed)
    earlier = {f"top/{number}": rng.randbytes(rng.randint(3500, 5000)) for number in range(7)}
    modes = {path: rng.choice(["100644", "100600", "100600", "120777"]) for path in earlier}
    since = max(client.write(path, earlier[path], attributes={"mode": modes[path]}) for path in earlier) + 1
    special = [path for path in earlier if modes[path] != "100644"]
    opened = rng.sample(special, len(special) // 3)
    for path in rng.sample([*earlier], len(earlier)):
        if path in opened:
            client.write(path, earlier[path], attributes={"mode": "100644"})
        elif rng.random() < 0.5:
            client.delete(path)
        else:
            client.write(path, "bad", attributes={"mode": rng.choice(["100644", "100644", "100600"])})
    with monkeypatch.context() as failures:
        fail_after(failures, rng.randint(1, 3), OutcomeUnknownError())
        with pytest.raises(OutcomeUnknownError) as raised:
            client.undo("top/", since, allow_loss=True)
    if rng.random() < 0.5:
        client.undo("top/", client.status()["version"], allow_loss=True)
    work = {}
    back = []
    for _ in range(2):
        for path in rng.sample(back, len(back) // 2):
            work[path] = None
            client.delete(path)
        for path in rng.sample([*earlier], rng.randint(0, 1)):
            work[path] = b"somebody's work"
            client.write(path, work[path])

        recovery = follow(str(raised.value))

        now = contents(client)
        named = dict(re.findall(r"left (\S+) alone; its earlier content is in (.*)", recovery.stderr.decode()))
        same = [path for path in earlier if now.get(path) == earlier[path]]
        back = [path for path in same if path not in special or mode_of(client, path) == modes[path]]
        not_back = {path: content for path, content in earlier.items() if path not in back}
        assert {path: Path(entry).read_bytes() for path, entry in named.items()} == not_back
        assert recovery.returncode == (5 if not_back else 0)
        assert {path: now.get(path) for path in work} == work
        assert {*same} <= {*back, *opened}


def test_a_private_file_does_not_come_back_readable_by_all(server, client, temporary, monkeypatch):
    client.write("top/z/key", "secret", attributes={"mode": "100600"})
    client.write("top/z/notes", "public", attributes={"mode": "100644"})
    advice = interrupt(client, monkeypatch, delete_by_mistake(client))
    recovery = follow(advice)
    assert (recovery.returncode, re.findall(rb"left (\S+) alone", recovery.stderr)) == (5, [b"top/z/key"])
    assert not client.exists("top/z/key")
    (extracted,) = temporary.glob("*/files/top/z/key")
    assert invoke("fs", "--servers", server.servers[0], "put", extracted, "top/z/key").returncode == 0
    assert b"100600" in invoke("fs", "--servers", server.servers[0], "info", "--json", "top/z/key").stdout
    assert follow(advice).returncode == 0


def test_a_private_file_does_not_come_back_with_the_mode_of_the_mistake(client, monkeypatch):
    client.write("top/z/opened", "secret", attributes={"mode": "100600"})
    client.write("top/z/private", "secret", attributes={"mode": "100600"})
    since = delete_by_mistake(client)
    client.write("top/z/opened", "bad", attributes={"mode": "100644"})
    client.write("top/z/private", "bad", attributes={"mode": "100600"})
    fail_after(monkeypatch, 2, OutcomeUnknownError())
    with pytest.raises(OutcomeUnknownError) as raised:
        client.undo("top/", since, allow_loss=True)
    assert follow(str(raised.value)).returncode == 5
    assert contents(client) == FILES | {"top/z/opened": b"bad", "top/z/private": b"secret"}


def test_the_script_does_not_advise_overwriting_a_new_file(client, monkeypatch):
    client.write("top/z/key", "secret", attributes={"mode": "100600"})
    advice = interrupt(client, monkeypatch, delete_by_mistake(client))
    client.write("top/z/key", "somebody's work")
    recovery = follow(advice)
    assert (recovery.returncode, b"with put" in recovery.stderr) == (5, False)


def test_a_link_comes_back_as_a_link_by_the_advice(server, client, monkeypatch, tmp_path):
    client.write("top/z/", "", attributes={"mode": "40700"})
    client.write("top/z/link", "../0", attributes={"mode": "120777"})
    advice = interrupt(client, monkeypatch, delete_by_mistake(client))
    recovery = follow(advice)
    assert (recovery.returncode, b"link in an empty directory" in recovery.stderr) == (5, True)
    assert not client.exists("top/z/link")
    (tmp_path / "empty").mkdir(stat.S_IMODE(int(mode_of(client, "top/z/"), 8)))
    (tmp_path / "empty/link").symlink_to("../0")
    assert invoke("fs", "--servers", server.servers[0], "put", f"{tmp_path}/empty/", "top/z/").returncode == 0
    assert (follow(advice).returncode, stat.S_ISLNK(int(mode_of(client, "top/z/link"), 8))) == (0, True)
    assert mode_of(client, "top/z/") == "40700"


def test_the_advice_for_a_private_file_names_its_ttl(client, monkeypatch):
    client.write("top/z/token", "secret", attributes={"mode": "100600"}, expires_in_seconds=1000)
    recovery = follow(interrupt(client, monkeypatch, delete_by_mistake(client)))
    assert 900 < int(re.search(rb"TTL of (\d+) seconds with touch", recovery.stderr)[1]) <= 1000


def test_a_file_that_had_no_mode_loses_it_before_any_content_comes_back(client, monkeypatch):
    client.write("top/z/page", "public")
    since = max(client.write(path, content) for path, content in FILES.items()) + 1
    for path in FILES:
        client.delete(path)
    client.write("top/z/page", "public", attributes={"mode": "100666"})
    interrupt(client, monkeypatch, since)
    assert not mode_of(client, "top/z/page")


def test_a_file_with_the_earlier_content_is_not_back_until_it_is_private(server, client, temporary, monkeypatch):
    client.write("top/z/key", "secret", attributes={"mode": "100600"})
    since = delete_by_mistake(client)
    client.write("top/z/key", "secret", attributes={"mode": "100644"})
    fail_after(monkeypatch, 2, OutcomeUnknownError())
    with pytest.raises(OutcomeUnknownError) as raised:
        client.undo("top/", since, allow_loss=True)
    recovery = follow(str(raised.value))
    assert (recovery.returncode, b"it was private" in recovery.stderr) == (5, True)
    (extracted,) = temporary.glob("*/files/top/z/key")
    assert invoke("fs", "--servers", server.servers[0], "put", extracted, "top/z/key").returncode == 0
    assert (follow(str(raised.value)).returncode, mode_of(client, "top/z/key")) == (0, "100600")


def test_the_script_writes_no_file_until_the_private_folders_are_back(server, client, monkeypatch, tmp_path):
    for folder in "abcde":
        client.write(f"top/{folder}/", "", attributes={"mode": "40700"})
    advice = interrupt(client, monkeypatch, delete_by_mistake(client, FILES | {"top/e/notes": b"secret"}))
    assert (follow(advice).returncode, client.exists("top/e/notes")) == (5, False)
    (tmp_path / "empty").mkdir(0o700)
    assert invoke("fs", "--servers", server.servers[0], "put", f"{tmp_path}/empty/", "top/e/").returncode == 0
    assert (follow(advice).returncode, client.exists("top/e/notes"), mode_of(client, "top/e/")) == (0, True, "40700")


@pytest.mark.parametrize("mode", [None, "40755"], ids=["deleted", "opened"])
def test_the_script_writes_no_file_if_a_private_folder_is_no_longer_back(client, monkeypatch, mode):
    client.write("top/z/", "", attributes={"mode": "40700"})
    advice = interrupt(client, monkeypatch, delete_by_mistake(client, FILES | {"top/z/notes": b"secret"}))
    client.delete("top/z/")
    if mode:
        client.write("top/z/", "", attributes={"mode": mode})
    recovery = follow(advice)
    assert (recovery.returncode, b"mode 700" in recovery.stderr, client.exists("top/z/notes")) == (5, True, False)


def test_a_private_file_that_was_back_is_named_once_all_can_read_it(client, monkeypatch):
    client.write("top/z/key", "secret", attributes={"mode": "100600"})
    since = delete_by_mistake(client)
    client.write("top/z/key", "bad", attributes={"mode": "100640"})
    fail_after(monkeypatch, 2, OutcomeUnknownError())
    with pytest.raises(OutcomeUnknownError) as raised:
        client.undo("top/", since, allow_loss=True)
    assert [follow(str(raised.value)).returncode for _ in range(2)] == [0, 0]
    client.write("top/z/key", "secret", attributes={"mode": "100644"})
    assert follow(str(raised.value)).returncode == 5


def test_a_private_folder_is_back_before_its_files(client, monkeypatch):
    client.write("top/z/", "", attributes={"mode": "40700"})
    files = FILES | {"top/z/notes": b"secret"}
    assert follow(interrupt(client, monkeypatch, delete_by_mistake(client, files))).returncode == 0
    assert mode_of(client, "top/z/") == "40700"


def test_the_advice_names_the_servers_from_the_environment(server, client, monkeypatch):
    """The advice may be pasted into another shell, where the default is a different cluster."""
    monkeypatch.setenv("QUINTET_SERVERS", str(server.servers[0]))
    done = invoke("fs", "undo", "top/", "--since", delete_by_mistake(client))
    assert f"--servers={server.servers[0]}" in done.stderr.decode()
