"""``bin/fs keep``: dry runs, questions on a terminal, and locked rules."""

import json

import pytest

from fileserver.client import BadRequestError, Client
from tests.support.net import turn_off_net
from tests.support.programs import one_line, typed


@pytest.fixture
def client(alone):
    """A client of a server that keeps three versions in shop/."""
    with Client([alone]) as client:
        client.keep("shop/", days=30)
        for _ in range(4):
            client.write("shop/a", "12345")
        yield client


def test_a_dry_run_counts_and_changes_nothing(fs, client):
    before = client.rules()
    preview = "keep", "shop/", "--dry-run"
    assert fs(*preview, "--versions=1").stdout == b"would remove 2 versions (10 bytes) from shop/\n"
    assert json.loads(fs(*preview, "--versions=2", "--json").stdout)["removed_versions"] == 1
    for options in ("--off", "--leave-out", "--days=9 --lock"):
        assert fs(*preview, *options.split()).stdout.startswith(b"would remove 0 versions")
    assert client.rules() == before


@pytest.mark.parametrize("line", ["other/ --off", "other/ --leave-out", "shop/ --days=30 --lock"])
def test_a_dry_run_fails_like_the_change(alone, fs, client, line):
    turn_off_net(alone)  # With it, any folder can be left out.
    client.keep("shop/cache/", versions=1)
    assert one_line(fs("keep", *line.split(), "--dry-run")) == one_line(fs("keep", *line.split()))


@pytest.mark.full
def test_a_terminal_is_asked_before_each_irreversible_step(alone, client):
    keep = "fs", "--servers", str(alone), "keep", "shop/"
    assert typed(b"", *keep, "--days=40") == (0, "")
    for options, effect in (
        ("--versions=1", "removes 2 versions (10 bytes)"),
        ("--days=7 --lock", "in shop/ for 7 days"),
        ("", "in shop/ for ever"),
    ):
        (before,) = client.rules()
        status, shown = typed(b"\n", *keep, *options.split())
        assert status == 2
        assert effect in shown
        assert client.rules()[0].days == before.days
        status, _ = typed(b"y\n", *keep, *options.split())
        assert status == 0
        assert client.rules()[0].days != before.days


@pytest.mark.full
def test_a_terminal_is_asked_before_unlocking(alone, client):
    client.keep("shop/", days=30, lock=True)
    unlock = "fs", "--servers", str(alone), "keep", "shop/", "--unlock"
    _, declined = typed(b"\n", *unlock)
    assert "removed permanently" in declined
    assert "nothing was changed" in declined
    _, accepted = typed(b"y\n", *unlock)
    assert "only the operator" in accepted


def test_a_dry_run_says_that_it_would_lengthen_a_lock(fs, client):
    client.keep("shop/", days=30, lock=True)
    assert b"would protect" not in fs("keep", "shop/", "--days=30", "--dry-run").stdout
    assert fs("keep", "shop/", "--dry-run").stdout.endswith(b"in shop/ for ever\n")


def test_every_refusal_names_the_way_out(fs, client):
    assert fs("keep", "shop/", "--days=30", "--lock").returncode == 0
    for line in (
        *("purge shop/a", "purge -r shop", "purge shop/a --version=1"),
        *("keep shop/ --off", "keep shop/ --days=29", "keep shop/ --versions=9", "keep shop/a* --leave-out"),
    ):
        done = fs(*line.split())
        assert done.returncode == 2, line
        assert "--unlock" in one_line(done), line
    assert fs("keep").stdout == b"shop/ for 30 days, locked; holds 3 versions, 15 bytes\n"
    assert json.loads(fs("keep", "--json").stdout)["locked"] is True


def test_a_full_quota_advises_nothing_that_a_lock_forbids(fs, client):
    client.keep("shop/", days=30, lock=True)
    client.users.set_quota("shop/", bytes_max=20)
    with pytest.raises(BadRequestError) as raised:
        client.write("shop/b", "more")
    for refusal in str(raised.value), one_line(fs("write", "shop/b", "more")):
        assert "raise the quota" in refusal
        assert "purge" not in refusal
        assert "shorten" not in refusal


def test_wrong_combinations_change_nothing(fs, client):
    before = client.rules()
    for line in (
        *("--lock", "--unlock", "--dry-run", "shop/ --lock", "shop/ --lock --off", "shop/ --unlock --days=1"),
        *("shop/ --lock --days=1 --versions=1", "shop/ --unlock --dry-run"),
    ):
        assert fs("keep", *line.split()).returncode == 2, line
    assert client.rules() == before
