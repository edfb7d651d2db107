"""Real programs that ask for encryption, against three servers with TLS, users and ``encrypted_disks``."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from fileserver.client import Client
from fileserver.testing import cluster
from tests.support.clusters import ROOT
from tests.support.markers import needs
from tests.support.processes import Process
from tests.support.programs import awaited
from tests.support.s3.scripts import script_runner
from tests.support.s3_clients import s3_client

PATH = os.pathsep.join([os.environ["PATH"], *map(str, Path("/usr/lib/postgresql").glob("*/bin"))])
OUTPUT = 'output "colour" { value = "mauve" }\n'
BACKEND = """
terraform {
  backend "s3" {
    bucket         = "tofu"
    key            = "prod.tfstate"
    use_path_style = true
    use_lockfile   = true
    encrypt        = true
  }
}
"""


@pytest.fixture
def servers():
    with cluster(3, tls=True, encrypted_disks=True) as running:
        yield running


@pytest.fixture
def key(servers):
    with Client(servers.servers, tls=servers.tls, auth=servers.operator) as operator:
        operator.users.add("root", admin=[""])
        operator.users.add("anna", admin=["ansible/", "barman/", "terragrunt/", "tofu/"])
        operator.users.remove("anyone")
        return operator.users.new_key("anna")


@pytest.fixture
def leader(servers):
    return servers.leader()


@pytest.fixture
def s3(servers, leader, key):
    with s3_client(servers.address(leader % 3 + 1, "s3").port, "anna", key, servers.tls.ca) as client:
        yield client


@pytest.fixture
def run(servers, s3, key, tmp_path):
    variables = {"PATH": PATH, "TG_TF_PATH": "tofu", "TG_NON_INTERACTIVE": "true"}
    with script_runner(tmp_path, s3.meta.endpoint_url, servers.tls.ca, key, **variables) as run_script:
        yield run_script


def encrypted_content(s3, bucket, name):
    found = s3.get_object(Bucket=bucket, Key=name)
    assert found["ServerSideEncryption"] == "AES256"
    return found["Body"].read()


@needs("ansible")
def test_ansible_with_its_defaults(run, s3, tmp_path):
    s3.create_bucket(Bucket="ansible")
    (tmp_path / "motd").write_text("hello")
    task = 'ansible localhost -m amazon.aws.s3_object -a "endpoint_url=$AWS_ENDPOINT_URL bucket=ansible object=motd {}"'
    assert "CHANGED" in run(task.format("mode=put src=motd"))
    assert "CHANGED" not in run(task.format("mode=put src=motd"))
    assert encrypted_content(s3, "ansible", "motd") == b"hello"
    run(task.format("mode=get dest=$HOME/fetched"))
    assert (tmp_path / "fetched").read_text() == "hello"


@needs("tofu")
def test_opentofu_with_encrypt_after_the_leader_is_killed(run, s3, servers, leader, tmp_path):
    s3.create_bucket(Bucket="tofu")
    (tmp_path / "main.tf").write_text(BACKEND + OUTPUT)
    run("tofu init")
    servers.kill(leader)
    run("tofu apply -auto-approve")
    assert b"mauve" in encrypted_content(s3, "tofu", "prod.tfstate")


@needs("terragrunt", "tofu")
def test_terragrunt_creates_its_bucket(run, s3, tmp_path):
    recipe = re.search(r"(?ms)^remote_state \{.*?^\}\n", (ROOT / "docs" / "s3-tools.md").read_text())[0]
    (tmp_path / "terragrunt.hcl").write_text(recipe)
    (tmp_path / "main.tf").write_text(OUTPUT)
    run("terragrunt backend bootstrap")
    assert "out of date" not in run("terragrunt apply --backend-bootstrap -auto-approve")
    assert b"mauve" in encrypted_content(s3, "terragrunt", "prod.tfstate")
    assert s3.get_bucket_versioning(Bucket="terragrunt")["Status"] == "Enabled"
    policy = json.loads(s3.get_bucket_policy(Bucket="terragrunt")["Policy"])
    assert "Deny" in [each["Effect"] for each in policy["Statement"]]


@pytest.fixture
def postgres():
    """Run PostgreSQL, which refuses to be root, and yield the directory with its socket and its data."""
    with TemporaryDirectory() as directory:
        options = {"cwd": directory, "env": {"PATH": PATH}}
        if os.geteuid() == 0:
            shutil.chown(directory, "nobody")
            options["user"] = "nobody"
        subprocess.run(["initdb", "--no-sync", "-A", "trust", "-U", "postgres", "data"], check=True, **options)
        with Process(["postgres", "-D", "data", "-h", "", "-k", directory], **options) as server:
            try:
                awaited(lambda: subprocess.call(["pg_isready", "-q", "-h", directory], **options) == 0, server)
                yield Path(directory)
            finally:
                server.terminate()
                server.wait()


@needs("barman-cloud-backup", "initdb", path=PATH)
def test_barman_backs_up_and_restores_with_aes256(run, s3, postgres, tmp_path):
    s3.create_bucket(Bucket="barman")
    place = "--endpoint-url $AWS_ENDPOINT_URL s3://barman main"
    query = "create table t as select 'mauve'; select pg_relation_filepath('t')"
    table = run(f'psql -qAt -h {postgres} -U postgres -c "{query}"').strip()
    run(f"barman-cloud-backup -e AES256 --immediate-checkpoint --name nightly -h {postgres} -U postgres {place}")
    run(f"barman-cloud-restore {place} nightly restored")
    assert b"mauve" in (tmp_path / "restored" / table).read_bytes()

    segment = Path(shutil.copy(min((postgres / "data" / "pg_wal").glob("0" + "?" * 23)), tmp_path))
    run(f"barman-cloud-wal-archive -e AES256 {place} {segment}")
    run(f"barman-cloud-wal-restore {place} {segment.name} fetched")
    assert (tmp_path / "fetched").read_bytes() == segment.read_bytes()
