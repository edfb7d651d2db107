"""A server with one user, and signed requests that cost their sender less than those of boto3."""

import json
import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlencode

import trio
from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from fileserver.client import Client
from lab.bench.local import children_of
from tests.support.clusters import ROOT, ProcessCluster

OBJECT = "/b/shared/small"
CONTENT = bytes(1024)


class Gateway:
    """The S3 port of a running server, at which anna may write the bucket ``b``."""

    def __init__(self, server_pid: int, connection: HTTPConnection, files: Client, key: Credentials) -> None:
        (self.pid,) = children_of(server_pid)
        self.files, self.key, self._connection = files, key, connection

    def send(self, key: Credentials, method: str = "GET", body: bytes = b"") -> bytes:
        """Get or put the small object."""
        return self._send(S3SigV4Auth(key, "s3", "us-east-1"), method, OBJECT, body, {})

    def temporary_key(self, number: int) -> Credentials:
        """Return a key with a policy of its own, like that of a data catalog."""
        folders = "shared/*", f"{number}/*"
        objects = [f"arn:aws:s3:::b/{each}" for each in folders]
        listing = {"Resource": "arn:aws:s3:::b", "Condition": {"StringLike": {"s3:prefix": folders}}}
        statements = [
            {"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"], "Resource": objects},
            {"Effect": "Allow", "Action": "s3:ListBucket", **listing},
        ]
        form = urlencode({"Action": "AssumeRole", "Policy": json.dumps({"Statement": statements})})
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        text = self._send(SigV4Auth(self.key, "sts", "us-east-1"), "POST", "/", form.encode(), headers).decode()
        names = "AccessKeyId", "SecretAccessKey", "SessionToken"
        return Credentials(*(re.search(f"<{name}>(.*?)<", text)[1] for name in names))

    def _send(self, signer: SigV4Auth, method: str, path: str, body: bytes, headers: dict[str, str]) -> bytes:
        connection = self._connection
        request = AWSRequest(method, f"http://{connection.host}:{connection.port}{path}", headers, body)
        signer.add_auth(request)
        connection.request(method, path, body or None, dict(request.headers))
        response = connection.getresponse()
        content = response.read()
        assert response.status == 200, content
        return content


@contextmanager
def running_gateway(directory: Path, checkout: Path = ROOT, prefix: tuple[str, ...] = ("env",)) -> Iterator[Gateway]:
    """Run a single server from a checkout. The ``prefix`` of its command also keeps it from being forked."""
    with closing(ProcessCluster(directory, 1)) as cluster:
        cluster.checkout, cluster.prefix = checkout, prefix
        s3_port = cluster.port(1) + 300
        config = json.loads(cluster.config_file.read_text())
        config["servers"][0]["s3"] = f"127.0.0.1:{s3_port}"
        cluster.config_file.write_text(json.dumps(config))
        trio.run(cluster.start)
        with Client(f"127.0.0.1:{cluster.port(1)}") as anyone:
            anyone.write(OBJECT.removeprefix("/"), CONTENT)
            token = anyone.users.add("root", admin=[""])
        with (
            Client(f"127.0.0.1:{cluster.port(1)}", auth=("root", token)) as files,
            closing(HTTPConnection("127.0.0.1", s3_port, timeout=60)) as connection,
        ):
            files.users.add("anna", write=["b/"])
            key = Credentials("anna", files.users.new_key("anna"))
            connection.request("GET", "/minio/health/live")  # The gateway has started once it answers.
            connection.getresponse().read()
            yield Gateway(cluster.pid(1), connection, files, key)
