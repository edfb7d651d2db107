"""An admin of all files tries every kind of change over HTTP, memcached and a mount. Protected versions must stay."""

import itertools
import json
import re
import subprocess
import time
from base64 import b64encode
from contextlib import closing
from http.client import HTTPConnection
from uuid import uuid4

import pytest

from fileserver import testing
from fileserver.client import Client, NoSuchFileError
from fileserver.client.session import run
from fileserver.config import Address
from fileserver.model.commands import Proposal, SetLegalHold, SetObjectLock, Unlock
from fileserver.model.keeping.kept import RetentionMode
from tests.stage4_cluster.memcached.text_client import set_request, text_client
from tests.support.clusters import program_environment
from tests.support.mounts import Mounted, require_mounts, time_limit, until

pytestmark = pytest.mark.slow

BUCKETS = ("rule", "compliance", "governance", "hold")
STEPS = (
    {"do": "write", "text": "9"},
    {"do": "append", "text": "9"},
    {"do": "incr"},
    {"do": "delete"},
    {"do": "touch", "expires_in": 1},
    {"do": "rename", "to": "outside"},
    {"do": "copy", "to": "DIR/b"},
)
HTTP_REQUESTS = (
    "PUT /files/DIR/a?expires_in=1",
    "POST /locks/DIR/a?expires_in=1; DELETE /files/DIR/a; POST /locks/DIR/a?expires_in=9; DELETE /files/DIR/a",
    "POST /locks/DIR/lock?expires_in=9; MOVE /files/DIR/lock /files/DIR/a; DELETE /files/DIR/a",
    "POST /files/DIR/a?append; POST /files/DIR/b?incr=1",
    "PATCH /files/DIR/a?expires_in=1",
    "COPY /files/DIR/a /files/DIR/b; MOVE /files/DIR/a /files/outside",
    "MOVE /files/DIR/?allow_loss=true /files/moved/; DELETE /files?prefix=moved/",
    "DELETE /files?prefix=DIR/",
    "GET /set?key=DIR/a&val=9; GET /delete?key=DIR/b",
    "POST /revert/DIR/a?version=OLD",
    "POST /revert?prefix=DIR/&at=OLD",
    "POST /undo?prefix=DIR/&since=OLD&skip_changed=true",
    "DELETE /versions/DIR/a?version=OLD; DELETE /versions/DIR/a?version=all; DELETE /versions?prefix=DIR/",
)
RULE_REQUESTS = (
    "PUT /rules?prefix={}&versions=1",
    "PUT /rules?prefix={}&days=0.00001",
    "DELETE /rules?prefix={}",
    "PUT /rules?prefix={}&days=0.00001&lock=true",
)
MEMCACHED_REQUESTS = (
    *(f"{verb} KEY 7 0 1\r\n9" for verb in ("set", "replace", "append", "prepend")),
    *(f"ms KEY 1 {flags}\r\n9" for flags in ("T-1", "MA", "MP", "I C1")),
    *("set KEY 0 -1 1\r\n9", "cas KEY 0 0 1 CURRENT\r\n9", "delete KEY", "incr KEY 1", "decr KEY 1", "touch KEY -1"),
    *("gat -1 KEY", "mg KEY T-1", "md KEY", "md KEY I T30\r\nmg KEY v", "ma KEY T-1", "flush_all"),
)
SHELL_COMMANDS = (
    "echo 9 >a; echo 9 >>b",
    "echo 9 | dd of=a conv=notrunc,fsync status=none",
    "truncate -s 0 a; truncate -s 1M b",
    "chmod 600 a; touch -d 2001-01-01 b",
    "mv a b",
    "mv a ../../outside; ln -sf elsewhere b",
    "flock a sh -c 'echo 9 >a; rm a'",
    'mv "$PWD" ../../moved; rm -r ../moved',
)


class Site:
    """A cluster with a bucket for each kind of protection, and a record of the versions in them."""

    def __init__(self, client, servers):
        self.client = client
        self.servers = servers
        self.token = client.users.add("root", admin=[""])
        client.users.remove("anyone")
        (self.addresses,) = client.status()["servers"]
        self.protected = {}
        self.numbers = itertools.count()
        client.keep("rule/", days=1, lock=True)
        for bucket in BUCKETS[1:]:
            client.keep(f"{bucket}/")
        self.change(SetObjectLock(b"compliance/", int(RetentionMode.COMPLIANCE), days=1))
        self.change(SetObjectLock(b"governance/", int(RetentionMode.GOVERNANCE), days=1))
        self.change(SetObjectLock(b"hold/"))

    def change(self, command):
        run(self.client.session.call(Proposal((command,))))

    def folders(self):
        """Yield a new folder in each bucket. Its file a has an old and a current version, and b only a current one."""
        for bucket in BUCKETS:
            folder = f"{bucket}/{next(self.numbers)}"
            for name in (f"{folder}/a", f"{folder}/a", f"{folder}/b"):
                version = self.client.write(name, str(len(self.protected)), attributes={"colour": "red"})
                if bucket == "hold":
                    self.change(SetLegalHold(name.encode(), version, is_held=True))
                self.protected[name, version] = self.state_of(name, version)
            yield folder

    def state_of(self, name, version):
        """Describe a version, which must be current or kept: the history alone would soon lose it."""
        (info,) = (each for each in self.client.versions(name) if each.version == version)
        assert info.is_kept or info.is_latest, name
        return self.client.read(name, version=version).content, info.modified, info.attributes

    def http(self, request, body=None, *, has_key=False):
        method, url, *destination = request.split()
        headers = {"Authorization": "Basic " + b64encode(f"root:{self.token}".encode()).decode()}
        if destination:
            headers["Destination"] = destination[0]
        if has_key:
            headers["Idempotency-Key"] = str(uuid4())
        if request.startswith("PUT /files") or url.endswith("?append"):
            body = "9"
        with closing(HTTPConnection(self.addresses["http"], timeout=30)) as connection:
            connection.request(method, url, body, headers)
            response = connection.getresponse()
            answer = response.read()
        if held := re.search(rb'"([^"]+) is locked by the holder of version (\d+)', answer):
            self.client.delete(held[1], int(held[2]))  # Freeing the lock must spare protected versions too.
            return
        may_be_refused = url.startswith(("/rules", "/versions", "/locks"))
        assert response.status < 300 or (may_be_refused and response.status in (400, 404, 409, 412)), (request, answer)

    def purge_and_verify(self):
        """Remove whatever has lost its protection, and compare the rest."""
        until(lambda: not any(each.expires_in_seconds == 1 for each in self.client.list()))
        prefixes = ("", *(f"{bucket}/" for bucket in BUCKETS), "rule/0/", "compliance/1/", "hold/3/")
        for request, prefix in itertools.product(RULE_REQUESTS, prefixes):
            self.http(request.format(prefix))
        for bucket in BUCKETS:
            self.client.write(f"{bucket}/last", "")
            self.http(f"DELETE /files?prefix={bucket}/")
        time.sleep(1)  # A lock that was just added has ended by then.
        for (name, version), state in self.protected.items():
            self.http(f"DELETE /versions/{name}?version={version}")
            assert self.state_of(name, version) == state, name


@pytest.fixture
def site():
    with testing.cluster(allow_flush=True) as cluster, Client(cluster.servers, auth=cluster.operator) as client:
        yield Site(client, cluster.servers)


@pytest.mark.parametrize("has_key", [False, True])
def test_http(site, has_key):
    for requests in HTTP_REQUESTS:
        for folder in site.folders():
            old = site.client.versions(f"{folder}/a")[-1].version
            for request in requests.replace("DIR", folder).replace("OLD", str(old)).split("; "):
                site.http(request, has_key=has_key)
    for step in STEPS:
        for folder in site.folders():
            steps = [{"path": "DIR/a", **step}, {"do": "write", "path": "DIR/a", "text": "8"}]
            site.http("POST /transaction", json.dumps({"steps": steps}).replace("DIR", folder), has_key=has_key)
    site.purge_and_verify()


def test_the_check_notices_an_unprotected_version(site):
    next(site.folders())
    site.change(Unlock(b"rule/"))
    with pytest.raises((ValueError, NoSuchFileError)):
        site.purge_and_verify()


def test_memcached(site):
    with text_client(Address.parse(site.addresses["memcached"]).port) as client:
        assert client.ask(set_request(b"auth", f"root {site.token}".encode())) == b"STORED\r\n"
        for template in MEMCACHED_REQUESTS:
            for folder in site.folders():
                current = site.client.info(f"{folder}/a").version
                request = template.replace("KEY", f"{folder}/a").replace("CURRENT", str(current))
                assert b"ERROR" not in client.ask(f"{request}\r\n".encode()), request
    site.purge_and_verify()


def test_a_mount(site, tmp_path):
    require_mounts()
    work = [(command, folder) for command in SHELL_COMMANDS for folder in site.folders()]
    variables = program_environment() | {"QUINTET_USER": "root", "QUINTET_TOKEN": site.token}
    with time_limit(), Mounted(site.servers, tmp_path / "mount", "", env=variables) as mount:
        mount.ready()
        for command, folder in work:
            subprocess.run(["sh", "-ec", f'cd "$0"; {command}', mount.path / folder], check=True)
    site.purge_and_verify()
