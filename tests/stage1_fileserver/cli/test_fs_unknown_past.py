"""``--at`` in a folder of which only some files are known, and reverts that would put a file next to a folder."""

import shlex
from datetime import UTC, datetime
from pathlib import Path

import pytest

from fileserver.client import Client, UnknownPastError
from tests.support.net import turn_off_net


@pytest.fixture
def client(alone):
    with Client([alone]) as client:
        yield client


@pytest.fixture
def do(fs, tmp_path, monkeypatch):
    """Run a command line, check its status, and return its output and its messages."""
    monkeypatch.chdir(tmp_path)

    def run_line(line, status=0):
        done = fs(*shlex.split(line))
        assert done.returncode == status, done.stderr
        return done.stdout.decode(), done.stderr.decode()

    return run_line


def damage(client, top):
    """Make a folder, and return an instant at which its files cache/page and cache/gone are no longer known."""
    client.keep(f"{top}/", days=30)
    client.keep(f"{top}/cache/", versions=1)
    for name in "prices", "my orders/1", "cache/quiet", "cache/gone", "cache/page":
        good = client.write(f"{top}/{name}", "good")
    for name in ("cache/page", "cache/gone") * 2:
        client.write(f"{top}/{name}", "busy")
    client.delete_all(f"{top}/")
    for name in "new", "cache/page":
        client.write(f"{top}/{name}", "bad")
    return good


def contents(client, top):
    return {each.path.removeprefix(f"{top}/"): client.read(each.name).content for each in client.list(f"{top}/")}


def local(directory):
    return {
        str(each.relative_to(directory)): each.read_bytes() for each in Path(directory).rglob("*") if each.is_file()
    }


DAMAGED = {"new": b"bad", "cache/page": b"bad"}
WITHOUT_CACHE = {"prices": b"good", "my orders/1": b"good", "cache/page": b"bad"}
ALL_KNOWN = WITHOUT_CACHE | {"cache/quiet": b"good"}


@pytest.mark.full
def test_unknown_files_are_named_and_nothing_changes(do, client):
    good = damage(client, "named")
    for line in "ls named", "get named/ out", "revert -r named", "revert -rn named/", "revert -r named --exclude gone":
        output, messages = do(f"{line} --at {good}", 1)
        assert not output
        assert "named/cache/page" in messages
        assert ("named/cache/gone" in messages) is ("gone" not in line)
        assert "quiet" not in messages
    assert not Path("out").exists()
    assert contents(client, "named") == DAMAGED
    for line in "read", "ls", "get", "revert":
        for option, status in ("", 1), ("--skip-unknown", 0):
            output, messages = do(f"{line} named/cache/page {option} --at {good}", status)
            assert output in ("", "0 transferred (0 bytes)\n")
            assert "named/cache/page" in messages
    assert "needs --at" in do("ls named --skip-unknown", 2)[1]
    listed = do(f"ls -R named --at {good} --skip-unknown")[0].splitlines()
    assert [each for each in listed if each.startswith("cache")] == ["cache/", "cache/quiet"]
    do(f"get named/prices named/cache/page both --at {good} --skip-unknown")
    assert local("both") == {"prices": b"good"}


@pytest.mark.parametrize(
    ("top", "option", "expected"),
    [
        ("skip", "--skip-unknown", ALL_KNOWN),
        ("exclude", "--exclude cache/", WITHOUT_CACHE),
        ("whole", "--exclude whole/cache/", WITHOUT_CACHE),
    ],
)
def test_the_rest_comes_back(do, client, top, option, expected):
    good = damage(client, top)
    do(f"get {top} out")
    for line in f"get {top} out --delete", f"revert -r {top}":
        messages = do(f"{line} {option} --at {good}")[1]
        assert ("cache/page" in messages) is (top == "skip")
    assert local("out") == contents(client, top) == expected
    do(messages.partition("to undo that, run bin/fs ")[2])
    assert contents(client, top) == DAMAGED


def test_the_python_client_skips_and_excludes(client, tmp_path):
    good, names = damage(client, "py"), (b"py/cache/gone", b"py/cache/page")
    with pytest.raises(UnknownPastError) as caught:
        client.revert_all("py/", good)
    assert caught.value.unknown.names == client.instant("py/", good, skip_unknown=True).unknown.names == names
    assert len(client.list("py/", at=good, skip_unknown=True)) == 3
    assert len(client.get("py/", tmp_path, at=good, skip_unknown=True).warnings) == 2
    assert client.revert_all("py/", good, exclude="cache/") == 3
    assert client.revert_all("py/", good, skip_unknown=True) == 1
    assert contents(client, "py") == ALL_KNOWN


def test_a_date_never_takes_an_unknown_file_for_a_newer_one(do, client):
    client.keep("date/", versions=1)
    client.write("date/quiet", "good")
    client.write("date/busy", "good")
    then = client.info("date/busy").modified
    for name in "busy", "busy", "quiet":
        client.write(f"date/{name}", "bad")
    assert "date/busy" in do(f"revert -r date --at {then.isoformat()} --skip-unknown")[1]
    do(f"revert -r date --at {datetime(2020, 1, 1, tzinfo=UTC).isoformat()} --skip-unknown")
    assert contents(client, "date") == {"quiet": b"good", "busy": b"bad"}


@pytest.mark.full
def test_files_stay_even_if_there_are_too_many_to_remember_their_names(do, client):
    client.keep("many/")
    do("keep many/tmp/ --leave-out")
    for number in range(1100):
        client.write(f"many/tmp/{number}", "")
    good = client.write("many/file", "good")
    client.delete_all("many/")
    client.write("many/tmp/0", "bad")
    assert [(rule.days, rule.kept_versions) for rule in client.rules("many/")] == [(None, 1), (None, 0)]
    assert "many/tmp/999" in do(f"revert -r many --at {good}", 1)[1]
    do(f"get many out --at {good} --exclude 'tmp/*'")
    Path("out/tmp").mkdir(exist_ok=True)
    Path("out/tmp/1").write_text("mine")
    do(f"get many out --at {good} --delete --skip-unknown")
    assert local("out") == {"file": b"good", "tmp/1": b"mine"}
    assert "perhaps files in many/tmp/" in do(f"revert -r many --at {good} --skip-unknown")[1]
    assert contents(client, "many") == {"file": b"good", "tmp/0": b"bad"}


def test_leaving_out_needs_a_rule_and_shortens_no_limit(alone, do, client):
    turn_off_net(alone)
    assert "no rule covers" in do("keep left/tmp/ --leave-out", 1)[1]
    client.keep("left/", days=30)
    client.keep("left/tmp/", days=1, versions=2)
    for content in "ab":
        client.write("left/tmp/f", content)
    client.stop_keeping("left/tmp/")
    do("keep left/tmp/ --leave-out")
    assert "left/tmp/ for 30 days, suspended; holds 1 version" in do("keep")[0]


def test_a_file_and_a_folder_never_get_one_name(do, client):
    client.keep("etc/")
    as_file = client.write("etc/conf", "file")
    client.delete("etc/conf")
    as_folder = client.write("etc/conf/main.ini", "folder")
    for line in "etc/conf --at", "etc/conf --version", "-r etc --exclude '*.ini' --at":
        assert "folder" in do(f"revert {line} {as_file}", 2)[1]
    do(f"revert -r etc --at {as_file}")
    for line in "etc/conf/main.ini --at", "etc/conf/main.ini --version", "-r etc/conf/ --at":
        assert "etc/conf is a file" in do(f"revert {line} {as_folder}", 2)[1]
    assert contents(client, "etc") == {"conf": b"file"}
