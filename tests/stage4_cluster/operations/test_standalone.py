"""The image's command ``standalone`` without a runtime: its entry point runs as PID 1, in namespaces of its own."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Final

import boto3
import pytest
import urllib3
import yaml
from botocore.config import Config

from fileserver.client import Client, DeniedError
from fileserver.client.access.users import revoke_secrets
from fileserver.client.session import run
from fileserver.config import ConfigError, load_config
from fileserver.config.cluster import local_cluster
from fileserver.model.queries import CheckSecret
from fileserver.setup.directory import SetupError
from fileserver.setup.founding import write_first_state
from fileserver.setup.standalone.environment import Environment, read_environment
from fileserver.setup.standalone.volume import open_volume
from tests.support.clusters import ROOT, program_command, program_environment, run_program
from tests.support.deployment.manifests import instruction
from tests.support.mounts import until
from tests.support.ports import free_cluster
from tests.support.prepared_servers import PATIENCE_SECONDS, Site
from tests.support.processes import Process
from tests.support.programs import invoke
from tests.support.public_clients import NAME, PublicCa, Visitor

pytestmark = pytest.mark.linux("namespaces")

SECRET: Final = "7c1e94b0d3a85f26e07b49c2"
NEW_SECRET: Final = "Zq8/w3+Lr5Tn0xKd7Vb2Hs9="
ISOLATED: Final = ("unshare", "--map-root-user", "--net", "--pid", "--kill-child")
GET: Final = """
import http.client, sys, time, urllib.parse
url = urllib.parse.urlsplit(sys.argv[1])
while True:
    try:
        connection = http.client.HTTPConnection("127.0.0.2", 8380)
        connection.request("GET", f"{url.path}?{url.query}", headers={"Host": url.netloc})
    except ConnectionRefusedError:
        time.sleep(0.001)
        continue
    response = connection.getresponse()
    if response.status != 503:
        break
print(response.status, response.read().decode())
"""
"""Sends a request at the first moment that the S3 port allows."""


@pytest.fixture(autouse=True)
def set_variables(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Callable[..., None]:
    def set_them(**values: object) -> None:
        for name, value in values.items():
            monkeypatch.setenv(f"QUINTET_{name.upper()}", str(value))

    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    set_them(admin_user="", admin_secret=SECRET, admin_secret_file="", buckets="", hosts="", dir=tmp_path / "volume")
    return set_them


class Container:
    """A running entry point."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self._pid = int(process.stdout.readline())

    def in_network(self, *command: str) -> list[str]:
        return ["nsenter", f"--target={self._pid}", "--user", "--net", "--preserve-credentials", *command]

    def attempt(self, *command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self.in_network(*command),
            env=program_environment(),
            capture_output=True,
            text=True,
            check=False,
            timeout=60,
        )

    def run(self, *command: str) -> str:
        done = self.attempt(*command)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout.strip()

    def fs(self, line: str) -> str:
        return self.run(*program_command("fs", *line.split()))

    def accepts(self, user: str, token: str) -> bool:
        return not self.attempt(
            "env", f"QUINTET_TOKEN={token}", *program_command("fs", "--user", user, "ls")
        ).returncode

    def get(self, url: str) -> str:
        return self.run(sys.executable, "-c", GET, url)

    def wait_for(self, path: Path) -> None:
        while not path.exists():
            assert self._process.poll() is None
            time.sleep(0.0005)

    def stop(self, number: int = signal.SIGTERM) -> int:
        os.kill(self._pid, number)
        return self._process.wait(30)


@contextmanager
def started() -> Iterator[Container]:
    has_tools = all(map(shutil.which, ("ip", "unshare", "nsenter")))
    if not has_tools or subprocess.run([*ISOLATED, "true"], check=False).returncode:
        pytest.skip("namespaces aren't available")
    options = [each.replace("/var/lib/quintet", os.environ["QUINTET_DIR"]) for each in instruction("ENTRYPOINT")[1:]]
    script = 'ip link set lo up; read outer_pid rest </proc/self/stat; echo $outer_pid; exec "$@"'
    command = [*ISOLATED, "sh", "-ec", script, "sh", *program_command("fileserver", *options, "standalone")]
    with Process(command, env=program_environment(), stdout=subprocess.PIPE) as process:
        try:
            yield Container(process)
        finally:
            process.kill()


@pytest.mark.parametrize(
    ("variable", "value", "message"),
    [
        ("admin_secret", "", "needs a secret"),
        ("admin_secret", "minioadmin", "has 10 characters"),
        ("admin_secret", "minioadmin" * 3, "too easy"),
        ("admin_secret", f"{SECRET}:", "colon"),
        ("admin_secret_file", "secret.txt", "both"),
        ("admin_user", "anyone", "reserved"),
        ("admin_user", "operator", "reserved"),
        ("admin_user", "a:b", "invalid"),
        ("admin_user", "a" * 65, "invalid"),
        ("buckets", "photos,My_Files", "'My_Files'"),
        ("buckets", "photos:public", "bucket name"),
        ("buckets", "photos/old", "bucket name"),
        ("buckets", "one two", "commas"),
        ("hosts", "s3:8380", "without a port"),
        ("hosts", "http://s3", "host name"),
        ("hosts", "s3;minio", "commas"),
        ("admin_secret_file", '"secret.txt"', "quotes"),
        ("buckets", '"photos:download"', "quotes"),
        ("buckets", "photos:upload", "only :download"),
        ("buckets", ":download", "bucket name"),
        ("encrypted_disks", "maybe", "true or false"),
    ],
)
def test_an_invalid_variable_is_named(set_variables, variable, value, message):
    set_variables(**{variable: value})
    with pytest.raises(ConfigError, match=message) as raised:
        read_environment()
    assert f"QUINTET_{variable.upper()}" in str(raised.value)
    assert SECRET not in str(raised.value)


@pytest.mark.parametrize("encoding", ["ascii", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("ending", ["", "\n", "\r\n"])
def test_a_secret_file_from_any_editor(set_variables, tmp_path, encoding, ending):
    file = tmp_path / "secret"
    set_variables(admin_secret="", admin_secret_file=file, buckets=" one, two,\r")
    with pytest.raises(ConfigError, match="No such file"):
        read_environment()
    file.write_bytes((SECRET + ending).encode(encoding))
    assert read_environment() == Environment("admin", SECRET, buckets=("one", "two"), hosts=())


@pytest.mark.parametrize("name", ["cluster.json", "server-1/birth-mark", "server-3/birth-mark", "photos/xl.meta"])
def test_other_data_is_left_alone(tmp_path, name):
    file = tmp_path / name
    file.parent.mkdir(exist_ok=True)
    file.write_text(local_cluster(nodes=1, host="127.0.0.1", port=8080).to_json())
    before = sorted(tmp_path.rglob("*"))
    with pytest.raises(SetupError, match="didn't create"):
        open_volume(tmp_path, read_environment())
    assert sorted(tmp_path.rglob("*")) == before


@pytest.mark.full
def test_without_a_secret_nothing_is_written(set_variables, tmp_path):
    set_variables(admin_secret="")
    done = run_program("fileserver", "--dir", tmp_path / "volume", "standalone")
    assert done.returncode == 2
    assert "QUINTET_ADMIN_SECRET" in done.stderr
    assert not (tmp_path / "volume").exists()


@pytest.fixture
def local_volume(tmp_path: Path) -> Path:
    """A volume whose cluster.json has other ports, as on a machine where the usual ones are taken."""
    volume = tmp_path / "volume"
    open_volume(volume, read_environment())
    document = json.loads((volume / "cluster.json").read_text())
    (server,) = document["servers"]
    first, second = free_cluster(2).servers
    ports = {"client": first.client, "peer": first.peer, "http": second.client, "s3": second.peer}
    for name, address in ports.items():
        host = server[name].partition(":")[0]
        server[name] = f"{host}:{address.port}"
    (volume / "cluster.json").write_text(json.dumps(document))
    return volume


@pytest.mark.full
def test_a_volume_is_not_served_without_its_variables(local_volume, set_variables):
    """Its cluster.json names all interfaces, and an outdated secret would stay valid."""
    set_variables(admin_secret="")
    local_volume = local_volume.rename(local_volume.with_name("my $volume"))
    done = run_program("fileserver", "--dir", local_volume, "--listen", "127.0.0.1")
    assert done.returncode == 2
    assert done.stderr.endswith(f"--dir '{local_volume}' standalone\n")
    assert run_program("fileserver", "--dir", local_volume, "--check-config").returncode == 0


@pytest.mark.full
def test_a_server_on_loopback_does_not_warn_about_the_network(local_volume):
    command = program_command("fileserver", "--dir", local_volume, "standalone")
    with Process(command, env=program_environment(), stderr=subprocess.PIPE, text=True) as process:
        assert any("event=serving " in line for line in process.stderr)
        address = f"127.0.0.1:{load_config(local_volume / 'cluster.json').servers[0].client.port}"
        assert run_program("fs", "--servers", address, "--user", "operator", "write", "a", "1").returncode == 0
        process.terminate()
        assert "not protected" not in process.stderr.read()


class LocalServer:
    """A running ``standalone`` on free ports."""

    def __init__(self, volume: Path, process: Process) -> None:
        self.log = process.stderr
        self._server = load_config(volume / "cluster.json").servers[0]
        self._endpoint = f"http://127.0.0.1:{self._server.s3.port}"

    def s3(self, user: str = "admin", key: str = SECRET):
        keys = {"aws_access_key_id": user, "aws_secret_access_key": key}
        return closing(boto3.client("s3", "us-east-1", endpoint_url=self._endpoint, config=Config(proxies={}), **keys))

    def admin(self, secret: str = SECRET, user: str = "admin") -> Client:
        return Client([f"127.0.0.1:{self._server.client.port}"], auth=(user, secret))

    def accepts(self, secret: str) -> bool:
        """Return whether a secret is both the admin's current token and key."""
        with self.admin(secret) as admin, suppress(DeniedError):
            found = run(admin.session.call(CheckSecret(b"admin", secret.encode()))).values
            return found["is_token"] and found["is_key"]
        return False

    def request(self, method: str, url: str, **headers: str) -> urllib3.BaseHTTPResponse:
        with urllib3.connection_from_url(self._endpoint, timeout=60) as pool:
            return pool.request(method, url.removeprefix(self._endpoint), headers=headers)

    def allows_browsers(self, bucket: str) -> bool:
        asked = {"Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "content-type"}
        return self.request("OPTIONS", f"/{bucket}/a", Origin="http://localhost:3000", **asked).status == 200

    def is_public(self, bucket: str) -> bool:
        return self.request("GET", f"/{bucket}/missing").status == 404


@contextmanager
def served(volume: Path, *options: str) -> Iterator[LocalServer]:
    """Run the server without the word ``standalone``."""
    command = program_command("fileserver", "--dir", volume, *options)
    with Process(command, env=program_environment(), stderr=subprocess.PIPE, text=True) as process:
        try:
            assert any("event=serving " in line for line in process.stderr)
            yield LocalServer(volume, process)
        finally:
            process.terminate()


@pytest.mark.full
@pytest.mark.usefixtures("released_only")
def test_a_web_application_needs_no_setup(local_volume, set_variables):
    set_variables(buckets="uploads,assets:download", encrypted_disks="true")
    with served(local_volume, "--config", "/missing/cluster.json") as server, server.s3() as s3:
        s3.put_object(Bucket="uploads", Key="a", ServerSideEncryption="AES256")
        s3.create_bucket(Bucket="assets-later")
        for bucket in ("uploads", "assets", "assets-later"):
            assert server.allows_browsers(bucket)
            url = s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "a"})
            upload = server.request("PUT", url, Origin="http://localhost:3000")
            assert upload.status == 200
            assert "x-amz-checksum-crc32" in upload.headers["Access-Control-Expose-Headers"]
            assert "ETag" in upload.headers["Access-Control-Expose-Headers"]
            assert server.request("PUT", f"/{bucket}/a", Origin="http://localhost:3000").status == 403
            assert server.request("GET", f"/{bucket}/a").status == (200 if bucket == "assets" else 403)

        # The default rule doesn't reserve a bucket for admins, as other settings do.
        with server.admin() as admin:
            admin.users.add("shop", write=["uploads/", "own/"])
            key = admin.users.new_key("shop")
        with server.s3("shop", key) as writer:
            writer.create_bucket(Bucket="own")
            assert server.allows_browsers("own")
            assert s3.get_bucket_cors(Bucket="own")["CORSRules"][0]["AllowedOrigins"] == ["*"]
            with pytest.raises(writer.exceptions.ClientError, match="AccessDenied"):
                writer.delete_bucket_cors(Bucket="own")
            writer.delete_object(Bucket="uploads", Key="a")
            writer.delete_bucket(Bucket="uploads")
            writer.create_bucket(Bucket="uploads")


@pytest.mark.full
def test_an_upgrade_gives_only_new_buckets_the_cors_rule(local_volume, set_variables):
    with served(local_volume) as server, server.admin() as admin:
        admin.write("old/a", "")
    for mark in local_volume.glob("server-1/standalone-cors*"):
        mark.unlink()
    set_variables(buckets="old,new")
    with served(local_volume) as server, server.s3() as s3:
        assert server.allows_browsers("new")
        assert not server.allows_browsers("old")
        with pytest.raises(s3.exceptions.ClientError, match="NoSuchCORSConfiguration"):
            s3.get_bucket_cors(Bucket="old")
        s3.delete_object(Bucket="old", Key="a")
        s3.delete_bucket(Bucket="old")
        s3.create_bucket(Bucket="old")
        assert server.allows_browsers("old")


@pytest.mark.slow
def test_a_lost_mark_leaves_buckets_their_cors_rule(local_volume):
    with served(local_volume) as server, server.admin() as admin:
        admin.write("old/a", "")
    for name in ("standalone-cors", "standalone-cors.copy"):
        (local_volume / "server-1" / name).unlink()
        with served(local_volume) as server:
            assert server.allows_browsers("old")


_ENDINGS: Final = {
    "revoke": lambda client: run(revoke_secrets(client.session, "admin", with_token=True)),
    "key": lambda client: client.users.new_key("admin"),
    "grace": lambda client: client.users.new_token("admin", keep_old_seconds=3600),
    "remove": lambda client: client.users.remove("admin"),
}


@pytest.mark.full
@pytest.mark.parametrize("ending", _ENDINGS)
def test_a_restart_does_not_revive_a_secret_that_an_admin_has_ended(local_volume, ending):
    with served(local_volume) as server, server.admin() as admin:
        token = admin.users.add("anna", admin=[""])
        with server.admin(token, "anna") as anna:
            _ENDINGS[ending](anna)
    if ending == "grace":  # A volume of release 0.13.0 has no record.
        (local_volume / "server-1/standalone-secrets").unlink()
    with served(local_volume) as server:
        assert not server.accepts(SECRET)
    assert "the admin's secret isn't set again" in (local_volume / "server-1/server.log").read_text()


@pytest.mark.slow
def test_a_rollback_brings_back_only_a_secret_that_the_variable_has_replaced(local_volume, set_variables):
    for secret in (SECRET, NEW_SECRET, SECRET):
        set_variables(admin_secret=secret)
        with served(local_volume) as server:
            assert server.accepts(secret)
    with served(local_volume) as server, server.admin() as admin:
        admin.users.new_token("admin")
    for secret, is_accepted in ((NEW_SECRET, True), (SECRET, False)):
        set_variables(admin_secret=secret)
        with served(local_volume) as server:
            assert server.accepts(secret) == is_accepted


@pytest.mark.full
def test_a_damaged_list_of_admins_removes_no_other_user(local_volume):
    config_file = local_volume / "cluster.json"
    config_file.write_text(config_file.read_text().replace("0.0.0.0", "127.0.0.1"))
    with served(local_volume) as server, server.admin() as admin:
        admin.users.add("admio", read=[""])
    path = local_volume / "server-1/standalone-admins"
    assert path.read_bytes().endswith(b"admin\n")
    path.write_bytes(path.read_bytes().replace(b"admin", b"admio"))
    assert "standalone-admins is damaged" in run_program("fileserver", "check", local_volume).stdout
    with served(local_volume) as server, server.admin() as admin:
        assert "admio" in [user.name for user in admin.users.list()]
    assert run_program("fileserver", "check", local_volume).returncode == 0


@pytest.mark.full
def test_a_restart_applies_download_and_keeps_what_clients_have_set(local_volume, set_variables):
    set_variables(buckets="opened,closed:download,unlisted:download,custom:download,blocked")
    with served(local_volume) as server, server.s3() as s3:
        policy = json.loads(s3.get_bucket_policy(Bucket="custom")["Policy"])
        s3.put_bucket_policy(Bucket="custom", Policy=json.dumps(policy | {"Id": "mine"}))
        s3.put_public_access_block(Bucket="blocked", PublicAccessBlockConfiguration={"BlockPublicPolicy": True})
        s3.delete_bucket_cors(Bucket="opened")

    set_variables(buckets="opened:download,closed,custom")
    with served(local_volume) as server:
        public = [each for each in ("opened", "closed", "unlisted", "custom") if server.is_public(each)]
        assert public == ["opened", "custom"]
        assert server.allows_browsers("closed")
        assert not server.allows_browsers("opened")

    set_variables(buckets="blocked:download")
    done = run_program("fileserver", "--dir", local_volume)
    assert done.returncode == 2
    assert "QUINTET_BUCKETS: blocked can't be public" in done.stderr


@pytest.mark.full
def test_an_unlisted_host_is_explained(local_volume):
    with served(local_volume) as server:
        assert server.request("HEAD", "/photos", Host="storage.test:8380").status == 403
        assert any("storage.test" in line and "QUINTET_HOSTS" in line for line in server.log)
        with server.s3() as s3:
            as_meant = s3.generate_presigned_url("get_object", {"Bucket": "photos", "Key": "a"})
            as_read = s3.generate_presigned_url("get_object", {"Bucket": "s3", "Key": "photos/a"}).replace("/s3/", "/")
        for url, code in ((as_read, "NoSuchBucket"), (as_meant, "SignatureDoesNotMatch"), ("/a/b", "AccessDenied")):
            error = server.request("GET", url, Host="s3.localhost").data.decode()
            assert code in error
            assert "taken from the host name" in error
            assert "QUINTET_HOSTS" in error
    assert (local_volume / "server-1/server.log").read_text().count("storage.test") == 1


@pytest.mark.parametrize("hosts", ['"s3,minio"', "s3, 'minio'"])
def test_quotes_around_hosts_are_ignored(set_variables, hosts):
    set_variables(hosts=hosts)
    assert read_environment().hosts == ("s3", "minio")


@pytest.mark.parametrize("secret", [f'"{SECRET}"', f"'{SECRET}'\r"], ids=["double", "single"])
def test_a_quoted_secret_creates_no_volume(set_variables, tmp_path, secret):
    set_variables(admin_secret=secret)
    with pytest.raises(ConfigError, match=r"QUINTET_ADMIN_SECRET.*quotes"):
        open_volume(tmp_path / "volume", read_environment())
    assert not (tmp_path / "volume").exists()


@pytest.mark.full
def test_a_quoted_secret_works_only_if_the_volume_already_has_it(local_volume, set_variables):
    quoted = f'"{SECRET}"'
    set_variables(admin_secret=quoted)
    done = run_program("fileserver", "--dir", local_volume)
    assert done.returncode == 2
    assert "QUINTET_ADMIN_SECRET: remove the quotes" in done.stderr

    shutil.rmtree(local_volume / "server-1")
    (local_volume / "server-1").mkdir(mode=0o700)
    write_first_state(load_config(local_volume / "cluster.json"), "admin", quoted)
    with served(local_volume) as server, server.s3(key=quoted) as s3:
        s3.create_bucket(Bucket="photos")


def test_encrypted_disks_lasts_only_while_it_is_set(local_volume, set_variables):
    for text, expected in (("true", True), ("", False), ("True", True), ("false", False)):
        set_variables(encrypted_disks=text)
        assert open_volume(local_volume, read_environment()).encrypted_disks is expected


@pytest.mark.full
def test_a_secret_does_not_take_over_a_cluster(tmp_path):
    (tmp_path / "cluster.json").write_text(free_cluster(2).to_json())
    assert "names several servers" in run_program("fileserver", "--dir", tmp_path).stderr


@pytest.mark.full
@pytest.mark.parametrize("arguments", [(), ("server", "/data", "--console-address", ":9001")])
def test_wrong_arguments_lead_to_standalone(set_variables, tmp_path, arguments):
    set_variables(admin_secret="")
    done = run_program("fileserver", "--config", "/missing/cluster.json", "--dir", tmp_path, *arguments)
    assert done.returncode == 2
    assert "standalone" in done.stderr


@pytest.mark.full
@pytest.mark.parametrize("closed", [".", "server-1"])
def test_an_inaccessible_volume_names_the_user(local_volume, closed):
    unprivileged = ["setpriv", "--bounding-set", "-dac_override,-dac_read_search"] if os.geteuid() == 0 else []
    command = [*unprivileged, *program_command("fileserver", "--dir", local_volume, "standalone")]
    (local_volume / closed).chmod(0)
    done = subprocess.run(command, env=program_environment(), capture_output=True, text=True, check=False, timeout=60)
    (local_volume / closed).chmod(0o700)
    assert done.returncode == 2
    assert f"user {os.getuid()} must own" in done.stderr
    assert "sudo" not in done.stderr


@pytest.mark.full
@pytest.mark.usefixtures("released_only")
def test_the_first_start(set_variables, tmp_path):
    set_variables(buckets="photos,uploads,photos", hosts="my_s3")
    with started() as container:
        assert "AccessDenied" in container.get("http://my_s3:9000/photos")
        container.run(sys.executable, *instruction("HEALTHCHECK")[1:])
        assert container.fs("ls").split() == ["photos/", "uploads/"]
        assert "QUINTET_HOSTS" in container.get("http://other/photos")
        peer = container.attempt(sys.executable, "-c", "import socket; socket.create_connection(('127.0.0.2', 9080))")
        assert "ConnectionRefusedError" in peer.stderr
        assert container.stop() == 0
    assert "not protected" in (tmp_path / "volume/server-1/server.log").read_text()


@pytest.mark.slow
@pytest.mark.usefixtures("released_only")
def test_changed_variables_apply_before_the_first_request(set_variables):
    set_variables(buckets="photos", hosts="s3")
    with started() as container:
        container.get("http://s3/")
        container.fs("write photos/cat meow")
        container.fs("users add shop --write photos/")
        container.fs("users add anyone --read photos/")
        link = container.fs("share photos/cat --endpoint http://s3:9000")
        container.stop(signal.SIGKILL)
    with started() as container:
        assert "AccessDenied" in container.get("http://s3/photos/cat")
        assert container.get(link) == "200 meow"
        assert container.stop() == 0

    set_variables(admin_secret=NEW_SECRET, buckets="videos")
    with started() as container:
        assert "SignatureDoesNotMatch" in container.get(link)
        assert not container.accepts("admin", SECRET)
        assert container.stop() == 0

    set_variables(admin_user="first.last@example.com", hosts="")
    with started() as container:
        assert "QUINTET_HOSTS" in container.get(link)
        assert not container.accepts("admin", NEW_SECRET)
        assert container.accepts("first.last@example.com", NEW_SECRET)
        assert container.get(container.fs("share photos/cat")) == "200 meow"
        assert "videos/" in container.fs("ls")
        assert "shop" in container.fs("users")
        container.fs("health")


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
@pytest.mark.parametrize("written", ["cluster.json", "server-1/server.log", "server-1/operator-token"])
def test_an_interrupted_first_start(set_variables, tmp_path, number, written):
    set_variables(admin_user="former", buckets=",".join(f"bucket-{each}" for each in range(100)))
    with started() as container:
        container.wait_for(tmp_path / "volume" / written)
        status = container.stop(number)
        if number == signal.SIGTERM:
            assert status in (0, 128 + number)
    set_variables(admin_user="root")
    with started() as container:
        assert "AccessDenied" in container.get("http://localhost/bucket-99")
        assert len(container.fs("ls").split()) == 100
        assert "former" not in container.fs("users")


@pytest.mark.slow
@pytest.mark.usefixtures("released_only")
def test_a_copied_volume_starts_elsewhere(set_variables, tmp_path):
    volume = tmp_path / "volume"
    (volume / "lost+found").mkdir(parents=True)
    (volume / ".gitkeep").touch()
    (volume / ".DS_Store").touch()
    # Kubernetes sets the last two for a Service named quintet.
    set_variables(buckets="photos", hosts="S3,localhost,s3", port="tcp://127.0.0.1:8380", service_host="127.0.0.1")
    with started() as container:
        container.wait_for(volume / "server-1/operator-token")
        assert "QUINTET_HOSTS" not in container.get("http://s3/")
        container.fs("write photos/cat meow")
        container.stop(signal.SIGKILL)

    copy = tmp_path / "copy"
    subprocess.run(["cp", "-r", volume, copy], check=True)
    subprocess.run(["chmod", "-R", "g+rwX", copy], check=True)  # As fsGroup does.
    set_variables(dir=copy, admin_secret=NEW_SECRET)
    with started() as container:
        container.get("http://s3/")
        assert container.fs("read photos/cat") == "meow"
        container.run(sys.executable, *instruction("HEALTHCHECK")[1:])


@pytest.mark.slow
def test_credentials_survive_the_move_to_a_server_with_a_public_name(local_volume, set_variables, tmp_path):
    """Follow "Moving from the standalone container" in docs/one-server.md."""
    set_variables(dir=local_volume)
    with served(local_volume) as server, server.admin() as admin:
        admin.write("shop/a", "draft")
        command = program_command("fs", "backup", "--with-keys", "-")
        saved = subprocess.run(command, env=program_environment(), capture_output=True, check=False)
        assert saved.returncode == 0, saved.stderr
    (tmp_path / "backup").write_bytes(saved.stdout)
    ca = PublicCa(tmp_path / "ca")
    with Site(tmp_path) as site:
        new = site.found()
        set_variables(dir=new.directory, admin_secret="")
        new.start()
        until(lambda: new.status().get("cluster_version", 0) >= 9, PATIENCE_SECONDS)
        for words in (("domain", NAME, *ca.files("public")), ("restore", tmp_path / "backup")):
            done = invoke("fs", *words)
            assert done.returncode == 0, done.stderr
        site.admin_token = SECRET
        link = site.fs(new, "share", "shop/a").stdout.decode().strip()
        Visitor(str(ca.root), "127.0.0.1", str(new.port + 100), str(new.port + 300), SECRET, SECRET).visit(link)


@pytest.mark.slow
def test_the_webhook_service_of_the_guide_posts_events_across_restarts(set_variables, tmp_path):
    guide = (ROOT / "docs/webhooks.md").read_text()
    (receiver,) = re.findall(r"(?s)```python\n(.*?)```", guide)
    (text,) = re.findall(r"(?s)```yaml\n(services:.*?)```", guide)
    local = {"${S3_SECRET}": SECRET, "s3:8080": "127.0.0.2:8080", "app:": "127.0.0.1:", "/var/lib/quintet": tmp_path}
    for old, new in local.items():
        text = text.replace(old, str(new))
    service = yaml.safe_load(text)["services"]["notify"]
    command = program_command("fs", *service["entrypoint"][1:])
    environment = {name: value for name, value in program_environment().items() if not name.startswith("QUINTET_")}
    set_variables(admin_user="root", buckets="photos")
    for name in ("first", "second"):
        with started() as container, ExitStack() as stack:
            container.get("http://localhost/")
            if name == "second":
                container.fs("write photos/missed x")
            options = {"cwd": tmp_path, "stdout": subprocess.PIPE, "text": True}
            app = stack.enter_context(Process(container.in_network(sys.executable, "-c", receiver), **options))
            stack.callback(app.kill)
            variables = environment | service["environment"]
            notify = stack.enter_context(Process(container.in_network(*command), env=variables, **options))
            stack.callback(notify.kill)
            assert notify.stdout.readline().startswith("posting the changes")
            container.run(*service["healthcheck"]["test"][1:])
            container.fs(f"write photos/{name} x")
            expected = ["first"] if name == "first" else ["missed", "second"]
            assert [app.stdout.readline() for _ in expected] == [
                f"s3:ObjectCreated:Put photos/{it}\n" for it in expected
            ]
            notify.terminate()
            assert notify.wait(30) == 0
            assert "docker compose run --rm notify --set-position now" in guide
            subprocess.run(container.in_network(*command, "--set-position", "now"), env=variables, check=True)


@pytest.mark.full
def test_the_admin_cannot_add_a_machine(local_volume):
    with served(local_volume) as server, server.admin() as admin:
        assert admin.status()["members_restricted"]
