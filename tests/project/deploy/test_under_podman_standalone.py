"""Run the Compose service of the guide for MinIO users, and use it with boto3 from a second container.

See :mod:`tests.project.deploy.test_under_podman` for what this needs.
"""

from __future__ import annotations

import re
import shlex
import subprocess
import textwrap
from pathlib import Path
from typing import Final

import boto3
import pytest

from tests.project.deploy.runtimes import DIRECTORY, MARKS, guide, instructions
from tests.support.checkouts import ROOT
from tests.support.container_machines import ContainerMachine, container_machine
from tests.support.systemd_machines import ENVIRONMENT

pytestmark = [pytest.mark.evidence, *MARKS]

LIBRARIES: Final = ("boto3", "botocore", "s3transfer", "jmespath", "dateutil", "urllib3")
APPLICATION: Final = """
services:
  app:
    image: quintet
    entrypoint: [env, PYTHONPATH=/libraries, AWS_EC2_METADATA_DISABLED=true, python3, -c]
    healthcheck: {disable: true}
    volumes: ["/srv/libraries:/libraries:ro"]
"""
PRELUDE: Final = """
import boto3, botocore.config, urllib3
s3 = boto3.client("s3")
buckets = [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]
cat = {"Bucket": "photos", "Key": "cat"}
"""
FIRST_USE: Final = """
assert buckets == ["assets", "photos", "uploads"]
version_4 = boto3.client("s3", config=botocore.config.Config(signature_version="s3v4"))
for signer in (s3, version_4):
    assert urllib3.request("PUT", signer.generate_presigned_url("put_object", cat), body=b"meow").status == 200
    url = signer.generate_presigned_url("get_object", cat)
    assert url.startswith("http://s3:8380/")
    assert urllib3.request("GET", url).data == b"meow"
assert urllib3.request("GET", "http://s3:8380/photos/cat").status == 403
s3.put_object(Bucket="assets", Key="logo", Body=b"logo")
assert urllib3.request("GET", "http://s3:8380/assets/logo").data == b"logo"
print(boto3.client("s3", endpoint_url="http://localhost:9000").generate_presigned_url("get_object", cat))
"""
SECOND_USE: Final = """
assert buckets == ["assets", "photos", "uploads", "videos"]
assert s3.get_object(**cat)["Body"].read() == b"meow"
"""


def create_project(machine: ContainerMachine) -> None:
    archive = subprocess.check_output(["tar", "-chC", Path(boto3.__file__).parents[1], *LIBRARIES])
    unpack = machine.command("mkdir /srv/libraries ~/project && tar -xC /srv/libraries")
    subprocess.run(unpack, input=archive, env=ENVIRONMENT, check=True)
    service, settings = re.findall(r"(?s)```yaml\n(.*?)```", (ROOT / "docs/minio.md").read_text())[:2]
    application = APPLICATION + textwrap.indent(settings, "    ")
    machine.run(f"echo {shlex.quote(service)} >~/project/compose.yml")
    machine.run(f"echo {shlex.quote(application)} >~/project/compose.override.yml")


def test_the_service_of_the_guide() -> None:
    def run(line: str) -> str:
        return machine.run(f"cd ~/project\n{line}")

    def run_application(program: str) -> str:
        return run(f"docker compose run --rm --no-TTY app {shlex.quote(PRELUDE + program)}")

    with container_machine(DIRECTORY) as machine:
        machine.run(instructions("container/Containerfile")[0].splitlines()[0])
        create_project(machine)
        refused = machine.attempt("podman run --rm quintet standalone")
        assert refused.returncode == 2
        assert "QUINTET_ADMIN_SECRET" in refused.stderr

        assert "photos/" in run(guide("docker compose up", "minio.md"))
        download = f"curl --silent {shlex.quote(run_application(FIRST_USE))}"
        run("docker compose stop")
        assert run("podman inspect --format '{{.State.ExitCode}}' project-s3-1") == "0"

        # The next container gets another host name, IP address and published ports, and a read-only root.
        run("docker compose down; podman network create takes-the-old-addresses")
        run("sed -i 's/8380:8380/9000:8380/; s/8180:8180/7000:8080/; /command:/a\\    read_only: true' compose.yml")
        run("docker compose up --wait s3")
        assert run(download) == "meow"
        from_host = (
            "podman run --rm --network host --no-healthcheck --env QUINTET_TOKEN=$S3_SECRET --entrypoint quintet-fs"
        )
        fs = f". ./.env; {from_host} quintet --servers localhost:7000 --user root"
        assert run(f"{fs} read photos/cat") == "meow"
        run(f"{fs} health")

        run("sed -i 's/: root/: owner/; s/photos,uploads/videos/' compose*.yml")
        run_application(SECOND_USE)
        assert "InvalidAccessKeyId" in run(download)
        assert run(". ./.env; echo $S3_SECRET") not in run("docker compose logs 2>&1")

        run(guide("mv ~/s3.new", "minio.md"))
        run("docker compose down; sed -i s/s3-data/s3-restored/ compose.yml")
        restore = guide("--name s3-restore", "minio.md").replace("restore - <", "restore --yes - <")  # For "assets".
        assert "restored, as they were" in run(restore)
        run_application(SECOND_USE)
