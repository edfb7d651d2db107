"""``restore --skip-damaged`` brings back all that can be verified, and names the rest."""

import json
import re
import shutil
from contextlib import contextmanager
from functools import partial
from random import Random

import pytest

from fileserver.backup.archive import ArchiveWriter
from fileserver.client import Client, GoneError, NoSuchFileError
from fileserver.model.files import ETAG_ATTRIBUTE
from fileserver.model.names import path_of
from tests.support.backups.damage import LARGE, backup_of, flipped
from tests.support.backups.series import rot
from tests.support.programs import invoke
from tests.support.standalone import standalone_server
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

FILES = {name: Random(name).randbytes(size) for name, size in {"a": 9, "b": 1_500_000, "c d": 900_000, "e": 9}.items()}
FILES |= {"k/log": b"one two three", "k/price": b"third"}


@contextmanager
def cluster():
    with standalone_server() as address, Client([address]) as client:
        yield client, partial(invoke, "fs", "--servers", str(address))


@pytest.fixture(scope="module")
def originals(tmp_path_factory):
    place = tmp_path_factory.mktemp("backups")
    with cluster() as (client, fs):
        client.keep("k/")
        client.write("k/price", "first")
        client.write("k/price", "second")
        client.write("k/log", "one")
        client.append("k/log", " two")
        for name, content in FILES.items():
            client.write(name, content)
        (place / "token").write_text(client.users.add("anna", admin=[""]))
        assert fs(*as_anna(place), "users", "add", "anyone", "--write", "").returncode == 0
        for target in (place / "file",), ("--into", place):
            assert fs(*as_anna(place), "backup", *target).returncode == 0
    return place


def as_anna(place):
    return "--user", "anna", "--token-file", place / "token"


@pytest.fixture
def directory(originals, tmp_path):
    return shutil.copytree(originals / "latest", tmp_path / "directory")


@pytest.fixture
def file(originals, tmp_path):
    return shutil.copy(originals / "file", tmp_path / "file")


def contents(client):
    return {path_of(each.name).decode(): client.read(each.name).content for each in client.list("")}


def left_out(done):
    return sorted(re.findall(r"(?m)^(?:\S+: )??([^:]+): left out, because", done.stderr.decode()))


def without(*names):
    return {name: content for name, content in FILES.items() if name not in names}


@pytest.mark.parametrize("harm", [rot, lambda path: rot(path, -1), lambda path: path.unlink()])
def test_everything_else_comes_back_from_a_directory(originals, directory, harm):
    for name in ("b", "e", "k/price"):
        harm(directory / "files" / name)
    with cluster() as (client, fs):
        refused = fs("restore", directory)
        assert (refused.returncode, b"--skip-damaged" in refused.stderr) == (2, True)
        checked = fs("restore", directory, "--check", "--skip-damaged")
        assert (checked.returncode, left_out(checked), contents(client)) == (5, ["b", "e", "k/price"], {})
        done = fs("restore", directory, "--skip-damaged", "--json")
        assert (done.returncode, left_out(done)) == (5, ["b", "e", "k/price"])
        assert json.loads(done.stdout).items() >= {"files": 3, "users": 2, "damaged": ["b", "e", "k/price"]}.items()
        assert contents(client) == without("b", "e", "k/price")
        assert [client.read("k/price", at=version).content for version in (1, 2)] == [b"first", b"second"]
        assert b"k/" in fs(*as_anna(originals), "keep").stdout
        client.write("k/price", "again")
        assert client.read("k/price", at=2).content == b"second"


def test_a_damaged_kept_version_takes_only_those_along_that_need_it(directory):
    rot(next(each for each in directory.glob("other/*/*") if each.read_bytes() == b"one two"))
    with cluster() as (client, fs):
        checked = fs("restore", directory, "--skip-damaged", "--check", "--json")
        done = fs("restore", directory, "--skip-damaged", "--json")
        assert (done.returncode, left_out(done), contents(client)) == (5, ["k/log (a kept version)"] * 2, FILES)
        assert (checked.stdout, left_out(checked)) == (done.stdout, left_out(done))
        assert client.read("k/price", at=1).content == b"first"
        for version in (3, 4):
            with pytest.raises(GoneError):
                client.read("k/log", at=version)


@pytest.mark.parametrize("name", ["file", "latest"])
def test_without_damage_the_option_changes_nothing(originals, name):
    with cluster() as (_, fs):
        plain = fs("restore", originals / name)
    with cluster() as (client, fs):
        done = fs("restore", originals / name, "--skip-damaged")
        assert (done.returncode, done.stderr, contents(client)) == (0, plain.stderr, FILES)
        assert client.read("k/log", at=3).content == b"one"


@pytest.mark.parametrize("is_piped", [False, True])
def test_everything_else_comes_back_from_a_file(originals, file, is_piped):
    rot(file, 100_000)
    source = {"content": file.read_bytes()} if is_piped else {}
    with cluster() as (client, fs):
        checked = fs("restore", "-" if is_piped else file, "--skip-damaged", "--check", **source)
        done = fs("restore", "-" if is_piped else file, "--skip-damaged", **source)
        assert (checked.returncode, done.returncode, left_out(checked)) == (5, 5, left_out(done))
        assert left_out(done) == ["b"]
        assert contents(client) == without("b")
        assert b"k/" in fs(*as_anna(originals), "keep").stdout
        assert client.read("k/price", at=1).content == b"first"


def test_a_file_that_ends_early_says_that_names_are_missing(file):
    file.write_bytes(file.read_bytes()[:1_400_000])
    with cluster() as (client, fs):
        done = fs("restore", file, "--skip-damaged")
        assert (done.returncode, left_out(done)) == (5, ["(any further files)", "b"])
        assert contents(client) == {"a": FILES["a"]}
        with pytest.raises(GoneError):  # Otherwise a revert would delete the file once it is written again.
            client.read("k/price", at=1)


def test_without_its_beginning_or_its_manifest_nothing_is_restored(file, directory):
    rot(file, 3)
    rot(directory / "manifest", 30)
    with cluster() as (client, fs):
        assert [fs("restore", each, "--skip-damaged").returncode for each in (file, directory)] == [2, 2]
        assert client.write("a", "") == 1


def test_only_reports_the_damage_among_the_chosen_files(file, directory):
    rot(file, 2_300_000)
    rot(directory / "files/c d")
    for backup in file, directory:
        with cluster() as (client, fs):
            assert fs("restore", backup, "--skip-damaged", "--only", "b*").returncode == 0
            done = fs("restore", backup, "--skip-damaged", "--only", "c*")
            assert (done.returncode, left_out(done), contents(client)) == (5, ["c d"], {"b": FILES["b"]})
            with pytest.raises(NoSuchFileError):
                client.read("c d")


@pytest.mark.parametrize("line", [b" k/price\t", b" c%20d "])
def test_a_corrupt_name_spares_the_versions_of_other_files(file, line):
    rot(file, file.read_bytes().index(line) + 1)
    with cluster() as (client, fs):
        done = fs("restore", file, "--skip-damaged")
        assert done.returncode == 5
        assert b"incomplete" not in done.stderr
        assert client.read("k/log", version=3).content == b"one"


@pytest.mark.parametrize("options", [(), ("--only", "f39*")])
def test_a_file_without_an_index_warns_of_unverified_content(file, options):
    file.write_bytes(flipped(backup_of(LARGE, has_index=False), 1_500_000))
    with cluster() as (client, fs):
        done = fs("restore", file, "--skip-damaged", *options)
        assert done.returncode == 5
        assert b"are unverified" in done.stderr
        assert client.read("f39").content == LARGE[b"f39"]


@pytest.mark.parametrize("name", ["file", "latest"])
def test_an_oversized_file_is_refused_before_anything_changes(originals, name):
    with server_without_raft(max_file_bytes=1_499_999) as server:
        address = server.address()
        done = invoke("fs", "--servers", str(address), "restore", originals / name)
        assert done.returncode == 2
        assert b"b needs a max_file_bytes of at least 1500000" in done.stderr
        with Client([address]) as client:
            assert client.write("a", "") == 1


def test_a_false_checksum_does_not_make_a_restored_file_differ(file):
    attributes = json.dumps({ETAG_ATTRIBUTE: "0" * 32}).encode()
    with file.open("wb") as output:
        archive = ArchiveWriter(output, 4)
        archive.write(b"DUMP 1 1 1\r\nFILE 1 1 0 a @7 %b\r\nx\r\nEND\r\n" % attributes)
        archive.finish()
    with cluster() as (client, fs):
        assert fs("restore", file, "--only", "a*").returncode == 0
        assert ETAG_ATTRIBUTE not in client.info("a").attributes
        assert fs("restore", file, "--only", "a*").returncode == 0


def test_an_intact_copy_does_not_pass_for_restored_after_a_damaged_one(originals, directory):
    (directory / "files" / "e").unlink()
    with cluster() as (_, fs):
        assert fs("restore", directory, "--skip-damaged").returncode == 5
        assert fs(*as_anna(originals), "restore", directory, "--skip-damaged").returncode == 5
        refused = fs(*as_anna(originals), "restore", originals / "latest")
        assert (refused.returncode, b"were left out" in refused.stderr) == (2, True)
