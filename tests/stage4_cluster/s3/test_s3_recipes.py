"""Follow docs/s3.md and docs/s3-tools.md with the real programs, if installed. Only the address is replaced."""

import json
import os
import re
import shlex
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from fileserver.client import Client, NoSuchFileError
from fileserver.testing import cluster
from tests.support.clusters import ROOT, noise
from tests.support.markers import needs
from tests.support.prepared_servers import Site
from tests.support.programs import awaited
from tests.support.s3.guide import PAGE, Reader, SecureReader

SLOW_RESOURCE = """
variable "run" {}
resource "terraform_data" "slow" {
  triggers_replace = var.run
  provisioner "local-exec" {
    command = "echo begin ${var.run} >>../runs; until [ -e ../go ]; do sleep 0.05; done; echo end ${var.run} >>../runs"
  }
}
"""
APPLICATIONS = Path(__file__).with_name("applications")
TOFU_PLUGINS = os.environ.get("TOFU_PLUGIN_DIR")
"""A directory with the provider registry.terraform.io/hashicorp/aws, which the tests never download."""


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path) as prepared:
        yield prepared


@pytest.fixture
def reader(site, tmp_path):
    return SecureReader(site, tmp_path / "home")


@pytest.fixture
def client(site, reader):
    with site.admin(site.machines[0]) as admin:
        yield admin


@pytest.mark.slow
@needs("aws")
def test_aws_cli(reader, client):
    version = tuple(map(int, re.search(r"aws-cli/(\d+)\.(\d+)", reader.run("aws --version")).groups()))
    if version < (1, 29) or (2, 0) <= version < (2, 13):
        pytest.skip("this aws CLI ignores AWS_ENDPOINT_URL, and would contact Amazon")
    output = reader.follow("aws s3 mb")
    assert output.startswith("make_bucket: shop\n")
    assert output.endswith(" 6 hello.txt\nhello\n")

    assert "AccessDenied" in reader.run(reader.block("list-object-versions").splitlines()[0] + " || true")
    reader.follow("users change anna")
    assert "DeleteMarkers" in reader.follow("list-object-versions")
    client.write("shop/later", "new")
    reader.follow("quintet-fs undo")
    assert (client.read("shop/hello.txt").content, client.read("shop/later").content) == (b"hello\n", b"new")
    reader.follow("NoncurrentDays")

    assert reader.follow("DefaultRetention").endswith('"COMPLIANCE"\n')
    target = "--bucket vault --key hello.txt"
    version = f"$(aws s3api head-object {target} --query VersionId --output text)"
    assert "AccessDenied" in reader.run(f"! aws s3api delete-object {target} --version-id {version}")
    assert '"ON"' in reader.run(reader.block("put-object-legal-hold") + f"aws s3api get-object-legal-hold {target}")


@pytest.mark.slow
def test_boto3_with_a_user(reader, client):
    assert reader.run(reader.python("import boto3")) == "PreconditionFailed\n"
    assert client.read("shop/price").content == b"4"
    assert client.log()[-1].client == "anna"


@pytest.mark.slow
def test_boto3_without_tls_or_users(tmp_path):
    with cluster() as servers:
        reader = Reader(servers, tmp_path)
        assert reader.run(reader.python("import boto3")) == "PreconditionFailed\n"


@pytest.mark.slow
@needs("curl")
def test_presigned_urls(reader, client):
    section = (ROOT / "docs" / "s3-web.md").read_text().partition("## Presigned URLs")[2]
    signing, transfers = re.findall(r"(?s)```\w+\n(.*?)```", section)[:2]
    client.write("shop/", "")
    (reader.home / "photo.jpg").write_text("a cat")
    upload, download = map(shlex.quote, reader.run(shlex.join([sys.executable, "-c", signing])).split())
    reader.run(f"UPLOAD_URL={upload} DOWNLOAD_URL={download}\n{transfers}")
    assert (reader.home / "copy.jpg").read_text() == client.read("shop/photo.jpg").text == "a cat"


@pytest.mark.slow
@needs("restic")
def test_restic(reader, client):
    client.users.change("anna", write=["backups/"])
    commands = ("init", "backup docs", "restore latest --target restored")
    reader.run("\n".join([reader.restic_settings(), *(f"restic --cacert ca.pem {each}" for each in commands)]))
    assert (reader.home / "restored" / "docs" / "s3.md").read_bytes() == PAGE
    assert len(client.list("backups/snapshots/")) == 1


@pytest.mark.slow
@needs("restic")
def test_a_restic_backup_outlasts_the_leader(tmp_path):
    with cluster(3) as own, Client(own.servers) as client:
        leader = own.leader()
        reader = Reader(own, tmp_path, server=leader % 3 + 1)
        (tmp_path / "docs" / "large").write_bytes(noise(0, 150 << 20))
        settings = reader.restic_settings()
        reader.run(f"{settings}\nrestic init")
        with reader.start(f"{settings}\nrestic backup docs", stdout=subprocess.DEVNULL) as backup:
            awaited(lambda: client.list("backups/data/"), backup)
            own.kill(leader)
            assert backup.poll() is None
            assert backup.wait() == 0
        assert "no errors were found" in reader.run(f"{settings}\nrestic check --read-data")


@pytest.mark.slow
@needs("rclone")
def test_rclone(reader, client):
    output = reader.follow("rclone sync")
    assert "1 matching files" in output
    *_, sync, check = reader.block("rclone sync").splitlines()
    trust = rclone_trust(reader)
    assert "could not be checked" not in reader.run(f"{trust}rclone check docs quintet:shop/docs")
    assert client.read("shop/docs/s3.md").content == PAGE

    client.write("shop/docs/s3.md", PAGE.swapcase())  # The size stays the same, and the MD5 is gone.
    reader.run(f"{trust}{sync} --checksum")
    assert "1 differences found" in reader.run(trust + check, status=1)
    reader.run(trust + sync)
    assert client.read("shop/docs/s3.md").content == PAGE


def rclone_trust(reader):
    """Return the lines of the recipe that make rclone trust the cluster."""
    return reader.block("rclone sync").partition("rclone config")[0]


@contextmanager
def mounted(reader, script):
    """Run a script whose last line mounts ``mnt``, and yield whether it could."""
    *before, last = script.splitlines()
    with reader.start("\n".join([*before, f"exec {last}"])) as process:
        while not os.path.ismount(reader.home / "mnt") and process.poll() is None:
            time.sleep(0.02)
        try:
            yield process.poll() is None
        finally:
            # A signal that arrives before rclone has installed its handler would leave a dead mount behind.
            subprocess.run(["fusermount3", "-uzq", reader.home / "mnt"], check=False)
            process.terminate()


@pytest.mark.slow
@needs("rclone", "fusermount3")
def test_rclone_mount(reader, client):
    with mounted(reader, "mkdir mnt\nrclone mount docs mnt") as has_fuse:
        if not has_fuse:
            pytest.skip("FUSE can't be used here")

    def stored():
        with suppress(NoSuchFileError):
            return client.read("shop/mine").content

    reader.follow("rclone sync")
    with mounted(reader, rclone_trust(reader) + reader.block("rclone mount")) as is_mounted:
        assert is_mounted
        assert reader.run("cat mnt/docs/s3.md") == PAGE.decode()
        reader.run("echo one >mnt/mine; echo two >>mnt/mine")
        while stored() != b"one\ntwo\n":
            time.sleep(0.02)
        client.write("shop/theirs", "three")
        assert reader.run("until [ -e mnt/theirs ]; do sleep 0.05; done; cat mnt/theirs") == "three"


@pytest.mark.slow
@pytest.mark.parametrize("program", [pytest.param(each, marks=needs(each)) for each in ("tofu", "terraform")])
def test_the_state_backend(reader, client, program):
    (reader.home / "main.tf").write_text(reader.block('backend "s3"') + 'output "colour" { value = "mauve" }')
    reader.run(re.sub(r"(?m)^tofu", program, reader.block("tofu init")), "yes\n")
    assert [file.path for file in client.list("tofu/")] == ["tofu/", "tofu/prod.tfstate"]
    assert b"mauve" in client.read("tofu/prod.tfstate").content


@needs("tofu")
@pytest.mark.quintet(nodes=3)
def test_two_runs_of_opentofu_exclude_each_other_while_the_leader_is_killed(quintet_cluster, tmp_path):
    leader, runs = quintet_cluster.leader(), tmp_path / "runs"
    first, second = (Reader(quintet_cluster, tmp_path / str(i), i) for i in quintet_cluster.ids if i != leader)
    first.run("bin/fs write tofu/ ''")
    for each in (first, second):
        (each.home / "main.tf").write_text(each.block('backend "s3"') + SLOW_RESOURCE)
        each.run("tofu init")
    apply = "exec tofu apply -auto-approve -var run="
    with first.start(f"{apply}first") as holder:
        try:
            awaited(runs.exists, holder)
            with second.start(f"{apply}second -lock-timeout=100s", stdout=subprocess.PIPE) as waiter:
                assert any("Acquiring state lock" in line for line in waiter.stdout)
                quintet_cluster.kill(leader)
                assert "PreconditionFailed" in second.run(f"{apply}impatient", status=1)
                (tmp_path / "go").touch()
                output = waiter.stdout.read()
        finally:
            (tmp_path / "go").touch()
    assert (holder.returncode, waiter.returncode) == (0, 0)
    assert runs.read_text().splitlines() == ["begin first", "end first", "begin second", "end second"]
    assert "1 added, 0 changed, 1 destroyed" in output  # It has seen the state that the first run left.


def install(reader, application, block_text):
    """Copy an application to the reader's home, with a block of the page in its place."""
    source = (APPLICATIONS / application).read_text()
    (reader.home / application).write_text(re.sub(r"(?m)^(#|//) RECIPE$", lambda _: reader.block(block_text), source))


@pytest.fixture
def run_as_owner(quintet_cluster, tmp_path):
    """Return a function that runs an application, with a block of the page in its place, as the admin of ``site/``."""
    reader = Reader(quintet_cluster, tmp_path)
    with Client(quintet_cluster.servers, auth=quintet_cluster.operator) as operator:
        operator.users.add("root", admin=[""])
        operator.users.add("anna", admin=["site/"])
        operator.users.remove("anyone")
        key = operator.users.new_key("anna")

    def run(application, block_text, script):
        install(reader, application, block_text)
        return reader.run(f"export AWS_ACCESS_KEY_ID=anna AWS_SECRET_ACCESS_KEY={shlex.quote(key)}\n{script}")

    return run


@pytest.mark.slow
def test_django_storages(reader, client):
    pytest.importorskip("storages")
    client.users.change("anna", admin=["site/"])
    install(reader, "site_in_django.py", "STORAGES")
    assert reader.run(f"SSL_CERT_FILE=ca.pem {shlex.quote(sys.executable)} site_in_django.py") == "done\n"


@pytest.mark.slow
@needs("node")
@pytest.mark.quintet
def test_the_sdk_for_javascript(run_as_owner):
    packages = [
        f"@aws-sdk/{each}" for each in ("client-s3", "lib-storage", "s3-request-presigner", "s3-presigned-post")
    ]
    if subprocess.run(
        ["node", "-e", f"{json.dumps(packages)}.map(require)"], capture_output=True, check=False
    ).returncode:
        pytest.skip(f"not in NODE_PATH: {', '.join(packages)}")
    assert run_as_owner("site.cjs", "S3Client", "node site.cjs").endswith("done\n")


@pytest.mark.slow
@needs("tofu")
@pytest.mark.skipif(not TOFU_PLUGINS, reason="TOFU_PLUGIN_DIR isn't set")
@pytest.mark.timeout(290)  # The provider watches a new lifecycle configuration for a minute.
@pytest.mark.quintet
def test_the_aws_provider_of_opentofu(run_as_owner, quintet_cluster):
    script = f"""
        tofu init -plugin-dir={shlex.quote(TOFU_PLUGINS)}
        tofu apply -auto-approve
        tofu plan -detailed-exitcode
        tofu destroy -auto-approve
    """
    assert "No changes." in run_as_owner("site.tf", 'provider "aws"', script)
    with Client(quintet_cluster.servers, auth=quintet_cluster.operator) as operator:
        assert not operator.list("site/")


@pytest.mark.slow
@needs("tofu")
@pytest.mark.skipif(not TOFU_PLUGINS, reason="TOFU_PLUGIN_DIR isn't set")
@pytest.mark.timeout(290)
@pytest.mark.parametrize("knows_account", [True, False])
def test_opentofu_manages_a_protected_bucket(tmp_path, knows_account):
    """With an account id, the provider asks S3 Control for tags, at a host name that begins with that id."""
    with cluster(encrypted_disks=True) as own, Client(own.servers) as client:
        reader = Reader(own, tmp_path)
        provider = reader.block('provider "aws"')
        if knows_account:
            provider = re.sub(r".*skip_(credentials|requesting).*\n", "", provider)
        (tmp_path / "main.tf").write_text(provider + (APPLICATIONS / "vault.tf").read_text())
        # With the server as its proxy, the provider needs no DNS, and can reach nothing else.
        script = f"""
            export HTTP_PROXY=$AWS_ENDPOINT_URL HTTPS_PROXY=$AWS_ENDPOINT_URL
            tofu init -plugin-dir={shlex.quote(TOFU_PLUGINS)}
            tofu apply -auto-approve
            tofu plan -detailed-exitcode
            tofu destroy -auto-approve
        """
        assert "4 destroyed" in reader.run(script)
        assert not client.list("vault/")
