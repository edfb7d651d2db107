"""What ``--service`` checks and writes. ``tests/project/deploy/test_under_systemd.py`` installs real services."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from fileserver.cli.fs_commands.job_logins import is_safe_source
from fileserver.cli.service_option import obstacle_in
from fileserver.model.health.status import ServerStatus
from fileserver.systemd.jobs import mount_name
from fileserver.systemd.ownership import handed_back
from fileserver.systemd.requirements import HIDDEN, ServiceError, check_directory, check_program
from fileserver.systemd.unit import NAME, Unit, mounts_for, quoted, shipped

INSTALLED = ("/opt/quintet/bin/quintet-fileserver",)
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")


def settings(text: str) -> set[str]:
    return {*re.findall(r"(?m)^\w+=.*", text)}


def test_the_usual_unit_is_the_shipped_one() -> None:
    assert Unit(INSTALLED, Path("/var/lib/quintet")).text() == shipped(NAME)


def test_the_units_of_servers_differ_only_in_what_they_run() -> None:
    different = settings(shipped(NAME)) ^ settings(shipped("quintet@.service"))
    assert {each.partition("=")[0] for each in different} == {"Description", "ExecStart", "RequiresMountsFor"}


def test_a_backup_has_its_followers_sandbox_except_for_its_directory_and_the_needs_of_other_programs() -> None:
    backup, follower = (shipped(f"quintet-backup{each}.service").partition("sockets.")[2] for each in ("", "-members"))
    assert settings(backup) ^ settings(follower) == {
        "ReadWritePaths=/backups/quintet",
        "MemoryDenyWriteExecute=yes",
        "RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX",
        "RestrictAddressFamilies=AF_INET AF_INET6 AF_NETLINK AF_UNIX",
        "SystemCallFilter=~@privileged @resources",
    }


def test_a_mount_stops_before_the_server_on_its_machine() -> None:
    assert NAME in " ".join(re.findall(r"(?m)^After=(.*)", shipped("quintet-mount@.service"))).split()


def test_each_mount_point_has_a_unit_of_its_own() -> None:
    paths = "/mnt/shop", "/mnt-shop", "/mnt/shop?", "/mnt/日本", "/mnt/中国", f"/{'a' * 250}", f"/{'a' * 251}"
    names = [mount_name(Path(each)) for each in paths]
    assert (names[0], len({*names})) == ("quintet-mount@mnt-shop", len(paths))
    assert all(re.fullmatch(r"quintet-mount@[a-z0-9-]{1,200}", each) for each in names)


def test_an_argument_stays_one_word_of_one_line() -> None:
    assert [*map(quoted, ("", ";", "$HOME", "a b\nUser=root"))] == ['""', r"\x3b", "$$HOME", r"a\x20b\x0aUser=root"]


def test_a_mount_waits_for_directories_with_any_name() -> None:
    line = mounts_for(Path('/mnt/a "b"'), Path("/srv/a\nUser=root"))
    assert line == r'RequiresMountsFor="/mnt/a \"b\"" "/srv"'


def test_a_job_ignores_files_that_others_can_replace(tmp_path: Path) -> None:
    tmp_path.chmod(0o777)
    (tmp_path / "ca.pem").touch()
    assert not is_safe_source(tmp_path / "ca.pem")
    assert not is_safe_source(Path("/dev/stdin"))


def test_another_directory_is_writable_and_mounted_first(tmp_path: Path) -> None:
    unit = Unit(("/bin/sh", "-m"), Path("/srv/100%/quintet"), "*")
    assert settings(unit.text()) - settings(shipped(NAME)) == {
        "ExecStart=/bin/sh -m --dir /srv/100%%/quintet --listen * --log-to-stderr",
        "ReadWritePaths=/srv/100%%/quintet",
        "RequiresMountsFor=/srv/100%%/quintet",
    }
    assert Unit.parse(unit.text()) == unit
    if shutil.which("systemd-analyze"):
        (tmp_path / NAME).write_text(unit.text())
        done = subprocess.run(
            ["systemd-analyze", "verify", tmp_path / NAME], capture_output=True, text=True, check=False
        )
        assert NAME not in done.stderr


@pytest.mark.parametrize(
    ("directory", "expected"),
    [
        *((f"{each}/quintet", f"its sandbox hides {each};") for each in HIDDEN),
        ("/run/quintet", "lost at the next boot"),
        ("/srv/my files", "' ' has a meaning"),
        ("/srv/a\nUser=root", r"'\n' has a meaning"),
    ],
)
def test_directories_that_the_service_could_not_use(directory: str, expected: str) -> None:
    with pytest.raises(ServiceError, match=f"{re.escape(expected)}.* choose another --dir"):
        check_directory(Path(directory))


def test_a_checkout_in_a_home_directory() -> None:
    with pytest.raises(ServiceError, match=r"hides /home; install Quintet with `sudo bin/install`"):
        check_program(["/home/anna/quintet/bin/fileserver"])


@as_root
@pytest.mark.parametrize("named", ["service", "service/server-1"])
def test_root_hands_back_its_files_but_nothing_that_links_lead_to(tmp_path: Path, named: str) -> None:
    directory, outside = tmp_path / "service", tmp_path / "outside"
    for each in (directory, outside):
        each.mkdir()
    shutil.chown(directory, "nobody")
    for name in ("hard", "soft"):
        (outside / name).touch()
    (directory / "hard").hardlink_to(outside / "hard")
    (directory / "soft").symlink_to(outside / "soft")
    (directory / "folder").symlink_to(outside)

    def fail_halfway() -> None:
        with handed_back(tmp_path / named, "nobody"):
            (directory / "server-1").mkdir()
            (directory / "server-1/log").touch()
            raise SystemExit

    with pytest.raises(SystemExit):
        fail_halfway()
    assert {path.owner() for path in (directory / "server-1", directory / "server-1/log")} == {"nobody"}
    assert {path.owner() for path in (tmp_path, outside, *outside.iterdir())} == {"root"}


@as_root
def test_root_keeps_its_files_in_other_directories(tmp_path: Path) -> None:
    shutil.chown(tmp_path, "daemon")
    with handed_back(tmp_path, "nobody"):
        (tmp_path / "log").touch()
    assert (tmp_path / "log").owner() == "root"


def test_a_server_is_healthy_once_it_has_caught_up_and_votes() -> None:
    def obstacle(own: dict[str, bool], **status: object) -> str | None:
        servers = [{"id": 1, "voter": True, "alive": False}, {"id": 2, **own}]
        found = obstacle_in(
            ServerStatus.parse({"id": 2, "applied_index": 7, "servers": servers, "problems": [], **status})
        )
        return found and found.text

    behind = {"kind": "behind", "severity": "critical", "message": "server 2 is catching up", "advice": "Wait."}
    assert obstacle({"voter": True, "wanted": True}, problems=[behind]) == "server 2 is catching up"
    assert obstacle({"voter": False, "wanted": False}) == "server 2 has no vote yet"
    assert obstacle({"voter": True, "wanted": True}, problems=[{**behind, "severity": "warning"}]) is None
