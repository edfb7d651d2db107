"""``bin/test all`` installs each bundle once, and continues without those that it can't get."""

import shutil

import pytest

from tests.prerequisites import Bundle, provide
from tests.support import downloads


@pytest.fixture(autouse=True)
def empty_cache(tmp_path, monkeypatch):
    monkeypatch.setattr(downloads, "CACHE", tmp_path / "cache")


def create_programs(folder, names):
    (folder / "bin").mkdir(parents=True)
    for name in names:
        (folder / "bin" / name).touch(0o755)


def fail_halfway(folder, names):
    create_programs(folder, names)
    downloads.check("false")


def test_the_users_programs_and_settings_come_first(tmp_path):
    create_programs(tmp_path, ["tofu"])
    bundle = Bundle(create_programs, ["tofu", "terragrunt"], defaults={"PLUGINS": "plugins"})
    provided = provide({"PATH": str(tmp_path / "bin"), "PLUGINS": "mine"}, {"tofu": bundle})
    assert shutil.which("tofu", path=provided["PATH"]) == str(tmp_path / "bin/tofu")
    assert shutil.which("terragrunt", path=provided["PATH"])
    assert provided["PLUGINS"] == "mine"


def test_a_bundle_is_installed_again_only_if_it_changes():
    first = provide({}, {"tofu": Bundle(create_programs, ["tofu"])})
    assert provide({}, {"tofu": Bundle(fail_halfway, ["tofu"])}) == first
    changed = provide({}, {"tofu": Bundle(create_programs, ["terragrunt"])})
    assert shutil.which("terragrunt", path=changed["PATH"])


def test_a_failed_bundle_is_reported_and_left_out(capsys):
    provided = provide({}, {"tofu": Bundle(fail_halfway, ["tofu"]), "minio": Bundle(create_programs, ["mc"])})
    assert "couldn't install tofu" in capsys.readouterr().out
    assert not shutil.which("tofu", path=provided["PATH"])
    assert shutil.which("mc", path=provided["PATH"])
