"""``bin/fs undo``: its output, its questions and its exit statuses."""

import json
import shlex
from datetime import UTC, datetime

import pytest

from fileserver.client import Client
from tests.support.net import write_more_than_fits
from tests.support.programs import invoke


@pytest.fixture
def anna(alone):
    with Client([alone], name="anna") as client:
        client.keep("shop/")
        yield client


@pytest.fixture
def since(alone, anna):
    """The first version of a script's mistake, after which Anna has gone on working."""
    anna.write("shop/prices", "good")
    anna.write("shop/stock", "good")
    with Client([alone], name="script") as script:
        first = script.write("shop/prices", "bad")
        script.delete("shop/stock")
        script.write("shop/junk", "bad")
    anna.write("shop/order", "new")
    return str(first)


@pytest.fixture
def terminal(monkeypatch):
    monkeypatch.setattr("fileserver.cli.fs_commands.confirmation.is_terminal", lambda _: True)


def contents(client):
    return {each.text_name.removeprefix("shop/"): each.text for each in client.read_all("shop/")}


def test_an_undo_prints_the_command_that_undoes_it(fs, anna, since):
    before = contents(anna)
    done = fs("undo", "shop/", "--since", since, "--by", "script")
    assert (done.returncode, contents(anna)) == (0, {"order": "new", "prices": "good", "stock": "good"})
    anna.write("shop/order", "newer")
    command = done.stderr.decode().partition("undid the changes to 3 files; to undo that, run bin/fs ")[2]
    assert fs(*shlex.split(command)).returncode == 0
    assert contents(anna) == before | {"order": "newer"}


def test_the_command_that_undoes_a_revert_spares_later_work(fs, anna, since):
    before = contents(anna)
    done = fs("revert", "-r", "shop/", "--at", str(int(since) - 1))
    anna.write("shop/invoice", "later")
    assert fs(*shlex.split(done.stderr.decode().partition("to undo that, run bin/fs ")[2])).returncode == 0
    assert contents(anna) == before | {"invoice": "later"}


def test_a_dry_run_shows_what_comes_back_what_goes_and_what_is_in_the_way(fs, anna, since):
    anna.write("shop/prices", "repaired")
    before = contents(anna)
    done = fs("undo", "shop/", "--since", since, "--by", "script", "--dry-run")
    assert done.stdout.decode().splitlines() == [
        "delete shop/junk",
        "undelete shop/stock",
        "in the way: shop/prices: it was changed again by anna",
    ]
    assert (done.returncode, contents(anna)) == (3, before)


def test_a_file_in_the_way_is_named_with_status_3_or_skipped(fs, anna, since):
    anna.write("shop/prices", "repaired")
    before = contents(anna)
    command = "undo", "shop/", "--since", since, "--by", "script", "--json"
    refused = fs(*command)
    assert (refused.returncode, contents(anna)) == (3, before)
    assert b"shop/prices" in refused.stderr
    assert json.loads(refused.stdout)["undone"] == 0
    done = fs(*command, "--skip-changed")
    result = json.loads(done.stdout)
    assert (done.returncode, result["undone"], result["skipped"]) == (0, 2, ["shop/prices"])
    assert contents(anna) == {"order": "new", "prices": "repaired", "stock": "good"}


def test_excluded_files_are_neither_changed_nor_in_the_way(fs, anna, since):
    anna.write("shop/prices", "repaired")
    done = fs("undo", "shop/", "--since", since, "--by", "script", "--exclude", "prices", "--exclude", "shop/junk")
    assert done.returncode == 0
    assert contents(anna) == {"junk": "bad", "order": "new", "prices": "repaired", "stock": "good"}


def test_an_unknown_file_stops_the_undo_with_status_1_unless_it_is_skipped(fs, anna, since):
    anna.purge("shop/prices")
    command = "undo", "shop/", "--since", since, "--by", "script"
    refused = fs(*command)
    assert (refused.returncode, contents(anna)["junk"]) == (1, "bad")
    done = fs(*command, "--skip-unknown")
    assert b"shop/prices" in refused.stderr
    assert b"shop/prices" in done.stderr
    assert (done.returncode, contents(anna)) == (0, {"order": "new", "prices": "bad", "stock": "good"})


def test_a_misspelt_user_is_told_who_made_changes(fs, since):
    done = fs("undo", "shop/", "--since", since, "--by", "scirpt")
    assert b"scirpt changed nothing there, unlike anna, script" in done.stderr


@pytest.mark.parametrize("path", ["/shop/", "./shop/", "s3://shop/", "shop/*"])
def test_a_mistyped_folder_is_named(fs, since, path):
    done = fs("undo", path, "--since", since)
    assert done.returncode == 1
    assert done.stderr.endswith(b"use shop/\n")


def test_a_pattern_is_not_reported_as_unchanged(fs, since):
    done = fs("undo", "shop/pri*es", "--since", since)
    assert done.returncode == 1
    assert b"a * is no wildcard here" in done.stderr
    done = fs("undo", "shop/*.missing", "--since", since)
    assert done.returncode == 2
    assert b"not as a pattern" in done.stderr


def test_one_date_for_both_ends_is_not_reported_as_a_day_without_changes(fs, since):
    today = f"{datetime.now(UTC):%F} UTC"
    done = fs("undo", "shop/", "--since", today, "--until", today)
    assert done.returncode == 2
    assert b"are the same instant" in done.stderr


@pytest.mark.parametrize(("answer", "is_done"), [(b"n\n", False), (b"y\n", True)])
def test_without_the_net_a_terminal_is_asked_before_files_are_deleted(fs, anna, since, terminal, answer, is_done):
    assert fs("keep", "--net-days", "0", "--yes").returncode == 0
    done = fs("undo", "shop/", "--since", since, content=answer)
    assert b"This deletes what the changes have created: shop/junk and 1 more" in done.stderr
    assert b"the changes of anna, script" in done.stderr
    assert (done.returncode == 0, "order" not in contents(anna)) == (is_done, is_done)


@pytest.mark.parametrize(("obstacle", "is_asked"), [("none", False), ("left out", True), ("no room", True)])
def test_a_terminal_is_asked_only_if_the_net_would_lack_something(fs, alone, terminal, obstacle, is_asked):
    if obstacle == "left out":
        assert fs("keep", "plain/cache/", "--leave-out").returncode == 0
    with Client([alone], name="anna") as anna, Client([alone], name="bert") as bert:
        since = anna.write("plain/a", "one")
        bert.write("plain/cache/b", "two")
        if obstacle == "no room":
            write_more_than_fits(bert, "plain/videos/")
        done = fs("undo", "plain/", "--since", str(since), content=b"n\n")
        assert (b"[y/N]" in done.stderr, done.returncode) == (is_asked, 2 if is_asked else 0)
        assert bool(anna.list("plain/")) == is_asked


def test_a_released_cluster_version_asks_before_files_are_deleted(released_only, fs, since, terminal):
    done = fs("undo", "shop/", "--since", since, content=b"n\n")
    assert (done.returncode, b"This deletes what the changes have created" in done.stderr) == (2, True)


def test_a_revert_into_a_transaction_names_the_version_before_it(fs, anna):
    before = anna.write("shop/a", "good")
    with anna.transaction() as changes:
        changes.write("shop/a", "bad")
        changes.write("shop/b", "bad")
    done = fs("revert", "-r", "shop/", "--at", str(before + 1))
    assert b"the last version before the transaction is %d" % before in done.stderr


def test_by_selects_the_user_who_signed_in_and_needs_no_admin(alone, anna, tmp_path):
    root_token = anna.users.add("root", admin=[""])
    with Client([alone], auth=("root", root_token)) as root:
        tokens = {name: root.users.add(name, write=["shop/"]) for name in ("bert", "cleo")}
        root.users.change("anyone", write=["shop/"])
        since = root.write("shop/of-root", "")
    for client in Client([alone], name="bert"), Client([alone], name="bert", auth=("cleo", tokens["cleo"])):
        with client:
            client.append("shop/of-others", "x")
    with Client([alone], auth=("root", root_token)) as root:
        root.users.remove("anyone")
    with Client([alone], name="cleo", auth=("bert", tokens["bert"])) as bert:
        bert.write("shop/of-bert", "")
        (tmp_path / "token").write_text(tokens["cleo"])
        as_cleo = "fs", "--servers", str(alone), "--user", "cleo", "--token-file", tmp_path / "token"
        assert invoke(*as_cleo, "undo", "shop/", "--since", str(since), "--by", "bert").returncode == 0
        assert {*contents(bert)} == {"of-others", "of-root"}
        assert invoke(*as_cleo, "undo", "other/", "--since", "1").returncode != 0
