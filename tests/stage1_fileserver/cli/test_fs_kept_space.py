"""``du --versions`` and ``ls --deleted`` find the space that kept versions take."""

import re

import pytest

from fileserver.client import Client
from fileserver.client.history import all_versions, unfinished_uploads
from fileserver.client.session import run
from fileserver.model.commands import BeginUpload, Proposal, PutPart
from tests.support.cli.folders import fill, lines, objects
from tests.support.deployment.manual import blocks


@pytest.fixture(params=[2, 5000], ids=["paged", "whole"])
def client(alone, request, monkeypatch):
    monkeypatch.setattr(all_versions, "PAGE_VERSIONS", request.param)
    with Client([alone]) as ours:
        ours.keep("shop/")
        for size in (1, 2, 4):
            ours.write("shop/live", "x" * size)
        for size in (10, 20, 40):
            ours.write("shop/old/gone", "x" * size)
        for name, size in {"shop/a b": 100, "shop/back": 200, "shop/old/": 0, "shop/z": 400, "shopping": 1000}.items():
            ours.write(name, "x" * size)
        for name in ("shop/old/gone", "shop/a b", "shop/back", "shop/old/", "shop/z"):
            ours.delete(name)
        ours.write("shop/back", "x" * 8)
        yield ours


def test_du_includes_kept_versions_and_folders_without_files(fs, client):
    assert lines(fs("du", "shop")) == ["12\tshop/"]
    assert lines(fs("du", "--versions")) == ["70\tshop/old/", "785\tshop/", "1785\t''"]
    assert lines(fs("du", "--versions", "-d1")) == ["785\tshop/", "1785\t''"]
    named = fs("du", "--versions", "shop/old", "shop/live", "shop/a b", "shopping")
    assert lines(named) == ["70\tshop/old/", "7\tshop/live", "100\tshop/a%20b", "1000\tshopping"]
    (total,) = objects(fs("du", "--versions", "-s", "--json", "shop/"))
    earlier = {"kept_versions": 9, "kept_bytes": 773, "net_versions": 0, "net_bytes": 0, "upload_bytes": 0}
    assert total == {"name": "shop/", "path": "shop/", "size": 785, "files": 2, **earlier}
    assert fs("du", "--versions", "shop/li").returncode == 1


def test_du_includes_unfinished_uploads(fs, client, monkeypatch):
    monkeypatch.setattr(unfinished_uploads, "LISTED_MAX", 2)
    for name, upload in ((b"parts/a", b"1"), (b"parts/a", b"2"), (b"parts/ab", b"1")):
        for command in (BeginUpload(name, upload), PutPart(name, upload, 1, b"12345", 5)):
            run(client.session.call(Proposal((command,))))
    (total,) = objects(fs("du", "--versions", "--json", "parts/"))
    assert (total["size"], total["files"], total["upload_bytes"]) == (15, 0, 15)
    assert lines(fs("du", "--versions", "parts/a")) == ["10\tparts/a"]


@pytest.fixture
def plain(client):
    """Files that have no retention rule."""
    for size in (1, 2, 4):
        client.write("plain/live", "x" * size)
    for name, size in {"plain/old/a b": 10, "plain/old/a%": 20, "plain/old/deep/c": 40, "plain/gone": 100}.items():
        client.write(name, "x" * size)
        client.delete(name)


def test_du_includes_the_safety_net_and_folders_that_only_it_has(fs, plain):
    assert lines(fs("du", "plain")) == ["4\tplain/"]
    assert lines(fs("du", "--versions", "plain")) == ["40\tplain/old/deep/", "70\tplain/old/", "177\tplain/"]
    named = fs("du", "--versions", "-s", "plain/old", "plain/live", "plain/gone")
    assert lines(named) == ["70\tplain/old/", "7\tplain/live", "100\tplain/gone"]
    (total,) = objects(fs("du", "--versions", "-s", "--json"))
    assert (total["size"], total["kept_bytes"], total["net_versions"], total["net_bytes"]) == (1962, 773, 6, 173)
    assert fs("du", "--versions", "plain/go").returncode == 1
    assert fs("keep", "--net-days", "0", "--yes").returncode == 0
    assert lines(fs("du", "--versions", "plain")) == ["4\tplain/"]


def test_du_counts_a_version_once_that_a_later_rule_shares_with_the_net(fs, client, plain):
    client.keep("plain/")
    client.write("plain/live", "x" * 8)
    (usage,) = objects(fs("du", "--versions", "--json", "plain/live"))
    assert (usage["size"], usage["kept_bytes"], usage["net_bytes"]) == (15, 4, 3)


def test_du_shows_the_net_only_to_those_who_may_write(fs, client, plain, alone, monkeypatch):
    with Client([alone], auth=("root", client.users.add("root", admin=[""]))) as root:
        monkeypatch.setenv("QUINTET_TOKEN", root.users.add("anna", read=["plain/"], write=["plain/old/deep/"]))
        root.users.remove("anyone")
    monkeypatch.setenv("QUINTET_USER", "anna")
    assert lines(fs("du", "--versions", "plain")) == ["40\tplain/old/deep/", "40\tplain/old/", "44\tplain/"]
    assert fs("du", "--versions", "plain/gone").returncode == 1


def test_ls_lists_each_deleted_file_once(fs, client):
    assert lines(fs("ls", "--deleted", "shop")) == lines(fs("ls", "--deleted", "-R", "shop/"))
    assert lines(fs("ls", "--deleted", "shop")) == ["a%20b", "old/gone", "z"]
    assert lines(fs("ls", "--deleted")) == ["shop/a%20b", "shop/old/gone", "shop/z"]
    assert lines(fs("ls", "--deleted", "shop/old", "shop/z", "shop/back")) == ["shop/old/gone", "shop/z"]
    assert re.fullmatch(r"40  \d{4}-\S+ \S+  gone", *lines(fs("ls", "--deleted", "-l", "shop/old")))
    assert objects(fs("ls", "--deleted", "--json", "shop/old")) == [
        objects(fs("versions", "--json", "shop/old/gone"))[1]
    ]
    assert fs("ls", "--deleted", "nowhere").returncode == 1
    assert fs("ls", "--deleted", "--at", "1").returncode == 2
    assert fs("purge", "shop/z").returncode == 0
    assert lines(fs("ls", "--deleted", "shop")) == ["a%20b", "old/gone"]


def test_a_renamed_file_is_not_deleted(fs, client):
    client.rename("shop/live", "shop/renamed")
    assert lines(fs("ls", "--deleted", "shop")) == ["a%20b", "old/gone", "z"]
    assert lines(fs("ls", "--deleted", "shop/live")) == []
    client.delete("shop/renamed")
    assert lines(fs("ls", "--deleted", "shop")) == ["a%20b", "old/gone", "renamed", "z"]


def test_a_user_sees_only_readable_versions(fs, client, alone, monkeypatch):
    with Client([alone], auth=("root", client.users.add("root", admin=[""]))) as root:
        monkeypatch.setenv("QUINTET_TOKEN", root.users.add("anna", read=["shop/old/"]))
        root.users.remove("anyone")
    monkeypatch.setenv("QUINTET_USER", "anna")
    assert lines(fs("du", "--versions", "-s")) == ["70\t''"]
    assert lines(fs("ls", "--deleted", "shop/")) == ["old/gone"]
    for command in ("du", "--versions"), ("ls", "--deleted"), ("du",):
        done = fs(*command, "shop/z")
        assert (done.returncode, done.stdout) == (2, b"")


def test_the_manuals_examples(fs, client):
    (block,) = blocks("versions.md", "Finding what takes the space")
    assert [len(lines(fs(*line.split()[1:]))) for line in block.splitlines()] == [2, 3]


def test_du_takes_small_and_large_folders_and_files_together(fs, alone):
    with Client([alone]) as client:
        fill(client, "large/", 40)
        fill(client, "small/", 3)
    done = fs("du", "--json", "large", "missing", "small/", "small/1", "large")
    assert (done.returncode, re.findall(rb'"files": (\d+)', done.stdout)) == (1, [b"40", b"3", b"1", b"40"])
