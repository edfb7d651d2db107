"""An upgrade recovers each job's settings from its units."""

from pathlib import Path

import pytest

from fileserver.systemd import jobs, requirements, service
from fileserver.systemd.unit import shipped, this_program
from fileserver.systemd.upgrading import installed_jobs

ODD = "-a \"b' $$c %%d\\x20;\n日本\u00a0/"
BACKUP = jobs.backup_job(Path("/srv/100%"), ["--timeout=20.0", "backup", "--into=/srv/100%", "--keep=3"])
OFF_SITE = jobs.backup_job(Path("/srv/b"), ["--timeout=20.0", "backup", "--into=/srv/b", f"--then={ODD}"])
MOUNT = jobs.mount_job(
    Path("/mnt/a b"), Path("/spool"), ["--timeout=5.0", "mount", "--spool=/spool", "--", ODD, "/mnt/a b"]
)


def copy_of(prefix):
    return jobs.copy_job(prefix, ["--timeout=20.0", "copy", "--follow", "--to=standby1:8080", "--", prefix])


def webhook_of(prefix, url="https://example.com/hush"):
    name = jobs.notify_name(prefix, url)
    state = f"--state={jobs.notify_files(name).state}"
    return jobs.notify_job(name, ["--timeout=20.0", "notify", "--suffix=100%.jpg", state, "--", prefix])


JOBS = [BACKUP, OFF_SITE, MOUNT, copy_of(""), copy_of(ODD), webhook_of("photos/"), webhook_of(ODD)]


def install(job, directory, old, new):
    for name, text in job.units.items():
        (directory / name).write_text(text.replace(old, new), "utf-8")


@pytest.mark.parametrize("job", JOBS, ids=lambda job: job.name)
def test_outdated_units_become_those_of_a_new_installation(job, tmp_path):
    for number, login in enumerate(job.logins):
        job = job.watching(login, [Path(f"/etc/ca {number}")], ["refresh", f"--ca-from=/etc/ca {number}"])
    install(job, tmp_path, "RestartSec=", "Outdated=")
    assert [*installed_jobs(tmp_path)] == [job]


def test_units_written_by_hand_or_for_another_installation_are_left_alone(tmp_path):
    program = " ".join(this_program("fs"))
    install(MOUNT, tmp_path, program, "/other/quintet-fs")
    for name in ("quintet-backup.service", "quintet-copy.service", "quintet-notify@.service"):
        (tmp_path / name).write_text(shipped(name).replace("/opt/quintet/bin/quintet-fs", program))
    assert [*installed_jobs(tmp_path)] == []


def test_a_job_that_is_too_old_is_reported_with_its_command(tmp_path, capsys):
    install(BACKUP, tmp_path, "ExecStartPre=", "# ")
    assert [*installed_jobs(tmp_path)] == []
    assert "sudo quintet-fs --timeout=20.0 backup --service --into=/srv/100% --keep=3" in capsys.readouterr().out


def test_each_prefix_has_a_copy_of_its_own():
    names = [copy_of(each).name for each in ("", "shop/", "shop", "/", "a/b/", "a-b/")]
    assert names[:2] == ["quintet-copy", "quintet-copy@shop"]
    assert len({*names}) == len(names)


def test_each_prefix_and_url_has_a_webhook_whose_unit_hides_the_url(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "UNITS", tmp_path)
    first, second = webhook_of("photos/"), webhook_of("photos/", "https://example.com/other")
    for job in (first, second, webhook_of("photos/new/"), webhook_of("photos/deadbeef/"), webhook_of("photos/a")):
        install(job, tmp_path, "", "")
    assert len([*installed_jobs(tmp_path)]) == 5
    assert jobs.webhooks_beside(first.name) == [second.name]
    assert "hush" not in (tmp_path / f"{first.name}.service").read_text()


def test_a_backup_job_loses_its_command_only_on_request(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "UNITS", tmp_path)
    monkeypatch.setattr(service, "check_installable", lambda *_: None)
    monkeypatch.setattr(requirements, "check_directory", lambda *_: None)

    def install_with(*options):
        install(jobs.plan_backup(tmp_path / "backups", ["backup", *options]), tmp_path, "", "")

    install_with()
    install_with(f"--then={ODD}")
    with pytest.raises(requirements.ServiceError, match="--then true"):
        install_with("--keep=3")
    install_with("--then=true")
    install_with()
