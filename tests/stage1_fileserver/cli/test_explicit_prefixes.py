"""``shop`` is refused wherever it could also reach ``shopping/``, and stored prefixes keep their meaning."""

import json
import shlex

import pytest

from fileserver.client import BadRequestError, Client
from fileserver.client.explicit_prefixes import explicit_prefix, starred
from fileserver.client.session import run
from fileserver.model.commands import Proposal, SetQuota, SetRule, SetUser
from fileserver.model.keeping.kept import RuleState
from fileserver.systemd import jobs, service
from tests.support.programs import one_line
from tests.support.standalone import standalone_server

ADVICE = "use 'shop/' for the folder, or 'shop*' for every path"


@pytest.mark.parametrize("stored", [b"", b"a/", b"a-", b"a_", b"a.", b"a:", b"a", b"a*", b"*", b"a%20"])
def test_what_is_shown_can_be_typed(stored):
    assert explicit_prefix(starred(stored)) == stored
    assert explicit_prefix(stored, [stored]) == stored


def test_the_advice_can_be_pasted_into_a_shell():
    with pytest.raises(BadRequestError) as caught:
        explicit_prefix(b"anna's%20shop")
    assert {"anna's shop/", "anna's shop*"} <= {*shlex.split(str(caught.value))}


@pytest.fixture
def client(alone):
    with Client([alone]) as client:
        client.write("shop/a", "1")
        client.write("shopping/a", "1")
        yield client


@pytest.fixture
def admin(client, alone, monkeypatch):
    token = client.users.add("root", admin=[""])
    monkeypatch.setenv("QUINTET_USER", "root")
    monkeypatch.setenv("QUINTET_TOKEN", token)
    with Client([alone], auth=("root", token)) as admin:
        yield admin


def test_python_refuses_a_bare_name(admin):
    def in_transaction(prefix):
        with admin.transaction() as changes:
            changes.delete_all(prefix)

    admin.users.add("anna", read=["other/"])
    before = admin.status()["version"]
    for call in (
        *(admin.delete_all, admin.purge_all, admin.keep, admin.preview_keep, admin.unlock, admin.leave_out),
        in_transaction,
        lambda prefix: admin.rename_all(prefix, "store"),
        lambda prefix: admin.revert_all(prefix, before),
        lambda prefix: admin.users.add("bob", read=[prefix]),
        lambda prefix: admin.users.change("anna", write=[prefix]),
        lambda prefix: admin.users.set_quota(prefix, files_max=9),
    ):
        for prefix, advice in ("shop", ADVICE), ("*", "alone"):
            with pytest.raises(BadRequestError) as caught:
                call(prefix)
            assert advice in str(caught.value)
    assert admin.status()["version"] == before


def test_a_star_covers_longer_names(client):
    with pytest.raises(BadRequestError, match="use 'store' as the target"):
        client.rename_all("shop*", "store*")
    assert client.rename_all("shop*", "store") == 2
    assert [file.path for file in client.list()] == ["store/a", "storeping/a"]
    assert client.delete_all("store*") == 2


SETTINGS = (("users", "set", "anna", "--read"), ("quota", "--files=9"), ("keep", "--days=1"))


def stored_prefixes(admin):
    (anna,) = [user for user in admin.users.list() if user.name == "anna"]
    return [*anna.read, *(each.prefix for each in (*admin.users.quotas(), *admin.rules()))]


def test_the_star_is_shown_but_not_stored(fs, admin):
    for words in SETTINGS:
        refused = fs(*words, "shop")
        assert (refused.returncode, ADVICE in one_line(refused)) == (2, True)
        assert fs(*words, "shop*").returncode == 0
        assert b"shop*" in fs(words[0]).stdout
        assert b'"shop"' in fs(words[0], "--json").stdout
    assert stored_prefixes(admin) == [b"shop"] * 3
    assert fs("quota", "shop*", "--none").returncode == fs("keep", "shop*", "--off").returncode == 0
    assert fs("quota").stdout == fs("keep").stdout == b""


@pytest.mark.parametrize("prefix", [b"shop", b"shop*", b"*"])
def test_repeating_a_stored_setting_changes_nothing(fs, admin, prefix):
    for command in (
        SetUser(b"anna", b"read %b" % prefix, exists=False),
        SetQuota(prefix, 0, 9),
        SetRule(prefix, int(RuleState.KEEPING), 86_400 * 10**6),
    ):
        run(admin.session.call(Proposal((command,))))
    for words in SETTINGS:
        assert json.loads(fs(*words, prefix.decode(), "--json").stdout) == {"changed": False}
    admin.users.change("anna", read=[prefix])
    admin.users.set_quota(prefix, files_max=8)
    admin.keep(prefix, days=2)
    assert stored_prefixes(admin) == [prefix] * 3


def test_only_the_same_user_may_repeat_a_prefix(fs, admin):
    admin.users.add("anna", read=["shop*"])
    assert ADVICE in one_line(fs("users", "add", "bob", "--read", "shop"))


@pytest.mark.linux("systemd")
def test_an_installed_copy_keeps_its_prefix(fs, client, monkeypatch, tmp_path):
    (unit,) = jobs.copy_job("shop", []).units
    monkeypatch.setattr(service, "UNITS", tmp_path)
    (tmp_path / unit).touch()
    assert (jobs.has_copy("shop"), jobs.has_copy("shop*")) == (True, False)
    with standalone_server() as target:
        words = "copy", "--to", str(target), "--delete"
        assert ADVICE in one_line(fs(*words, "shop"))
        assert fs(*words, "shop*").stdout.startswith(b"2 files copied")
        monkeypatch.setenv("XDG_CONFIG_HOME", f"/var/lib/{unit.removesuffix('.service')}")
        assert fs(*words, "shop").returncode == 0
