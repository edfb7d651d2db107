"""Follow docs/ransomware.md with the real restic, and let an admin of all files try to destroy the repository."""

import re
import subprocess
from datetime import UTC, datetime

import pytest
from botocore.exceptions import ClientError

from fileserver.client import BadRequestError, Client, DeniedError
from fileserver.testing import cluster
from tests.support.clusters import ROOT, eventually, noise
from tests.support.markers import needs
from tests.support.s3.guide import Reader
from tests.support.s3_clients import s3_client

GUIDE = (ROOT / "docs" / "ransomware.md").read_text().replace("quintet-fs", "bin/fs")
BUCKET = {"Bucket": "backups"}


async def instant_during_a_backup(reader, client, settings):
    """Return a date at which the repository contains the lock of a backup that hasn't saved anything yet."""

    async def is_locked():
        return bool(client.list("backups/locks/"))

    with reader.start(f"{settings}restic --quiet backup --stdin", stdin=subprocess.PIPE) as backup:
        await eventually("restic has locked the repository", is_locked)
        instant = datetime.now(UTC).isoformat()
        backup.communicate("later")
    assert backup.returncode == 0
    return instant


async def destroy_everything(admin, s3):
    spared, *names = [each.name for each in admin.list("backups/") if each.size_bytes]
    for name in names[0::3]:
        admin.delete(name)
    for name in names[1::3]:
        admin.write(name, "encrypted")
    for name in names[2::3]:
        admin.touch(name, expires_in_seconds=1)

    async def have_expired():
        return not any(map(admin.exists, names[2::3]))

    await eventually("the files have expired", have_expired)
    for attempt in (
        lambda: admin.unlock("backups/"),
        lambda: admin.stop_keeping("backups/"),
        lambda: admin.keep("backups/data/", versions=1),
        lambda: admin.purge_all("backups/"),
    ):
        with pytest.raises((BadRequestError, DeniedError)):
            attempt()
    listed = s3.list_object_versions(**BUCKET)
    for version in listed["Versions"]:
        with pytest.raises(ClientError):
            s3.delete_object(**BUCKET, Key=version["Key"], VersionId=version["VersionId"])
    # Removing the markers of restic's own deletions brings its old locks back.
    for marker in listed["DeleteMarkers"]:
        if marker["Key"].startswith("locks/"):
            s3.delete_object(**BUCKET, Key=marker["Key"], VersionId=marker["VersionId"])
    admin.write("backups/snapshots/ransom-note", "pay")
    admin.touch(spared, expires_in_seconds=3600)
    doom = {"ID": "doom", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(**BUCKET, LifecycleConfiguration={"Rules": [doom]})
    admin.users.new_token("admin")


@pytest.mark.slow
@pytest.mark.timeout(280)
@needs("restic")
@needs("aws")
async def test_a_restic_repository_survives_a_stolen_admin_token(tmp_path):
    lock, back_up, contain, clean, download, revert, unlock = re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL)
    with cluster() as servers, Client(servers.servers, auth=servers.operator) as operator:
        token = operator.users.add("admin", admin=[""])
        operator.users.remove("anyone")
        reader = Reader(servers, tmp_path)
        data = noise(1, 5 << 20)
        (tmp_path / "docs" / "data").write_bytes(data)
        settings = f"{reader.restic_settings()}\n"
        (sign_in,) = re.findall(r"export .*", back_up)

        key = reader.run(f"export QUINTET_USER=admin QUINTET_TOKEN={token}\n{lock.replace('500G', '8M')}").split()[-1]
        reader.run(settings + back_up.replace("THE-KEY", key).replace("/srv/data", "docs"))
        before = await instant_during_a_backup(reader, operator, f"{settings}{sign_in.replace('THE-KEY', key)}\n")
        with (
            s3_client(servers.address(port="s3").port, "admin", operator.users.new_key("admin")) as s3,
            Client(servers.servers, auth=("admin", token)) as admin,
        ):
            await destroy_everything(admin, s3)

        too_late = download.splitlines()[0].replace("2026-05-04 09:00", "now")
        download, revert = (each.replace("2026-05-04 09:00", before) for each in (download, revert))
        assert "doom" in reader.run(contain)
        assert "doom" not in reader.run(f"{clean}bin/fs --user operator keep")
        reader.run(too_late)
        assert "will expire" in reader.run(settings + download + revert)
        assert not (tmp_path / "recovered" / "snapshots" / "ransom-note").exists()
        (remove,) = re.findall(r"`(bin/fs .* rm -r .*)`", GUIDE)
        key = reader.run(f"{remove}\n{revert}").split()[-1]
        assert (tmp_path / "restored" / "docs" / "data").read_bytes() == data
        check = f"{settings}AWS_ACCESS_KEY_ID=restic AWS_SECRET_ACCESS_KEY={key} restic check --read-data"
        assert "already locked" in reader.run(f"! {{ {check}; }}")
        reader.run(check.replace("check --read-data", re.search(r"`restic (unlock)`", GUIDE)[1]))
        assert "no errors were found" in reader.run(check)
        (tmp_path / "docs" / "new").write_bytes(noise(2, 1 << 20))
        assert "saved" in reader.run(check.replace("check --read-data", "backup docs"))
        assert not any(each.expires_in_seconds for each in operator.list("backups/"))

        reader.run(unlock)
        (rule,) = operator.rules()
        assert rule.locked
        assert rule.kept_versions == 0
