"""A public CA, and clients that trust nothing else. They reach the name at a given address, and never use DNS.

As a program, this takes the fields of a `Visitor` and a share link. It uses the server until its input is closed.
"""

from __future__ import annotations

import os
import select
import socket
import ssl
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

from tests.support.pki import AUTHORITY, Pki

NAME = "files.example.test"


class PublicCa(Pki):
    """Issues certificates through an intermediate, as Let's Encrypt does."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.root = directory / "root.pem"
        extensions = AUTHORITY.replace("keyUsage=", "keyUsage=critical,")
        self.issue("root", None, extensions)
        self.issue("intermediate", "root", extensions)

    def files(self, label: str, hosts: str = f"DNS:{NAME}", usage: str = "serverAuth", **options) -> tuple[Path, Path]:
        """Return a new full chain and its key."""
        self.issue(label, "intermediate", f"extendedKeyUsage={usage}\nsubjectAltName={hosts}", **options)
        self.put(f"{label}.chain", self.text(f"{label}.pem", "intermediate.pem"))
        return self.directory / f"{label}.chain", self.directory / f"{label}.key"


def presented(address: tuple[str, int], host: str, ca: Path) -> str | None:
    """Return the common name of the certificate for a host; None if a client with this CA rejects it."""
    context = ssl.create_default_context(cafile=ca)
    with socket.create_connection(address, 60) as plain:
        try:
            with context.wrap_socket(plain, server_hostname=host) as encrypted:
                return dict(each for (each,) in encrypted.getpeercert()["subject"])["commonName"]
        except ssl.SSLCertVerificationError:
            return None


class Visitor(NamedTuple):
    """The admin's programs, which use one server. None of them retries."""

    ca: str
    address: str
    http_port: str
    s3_port: str
    token: str
    key: str

    def curl(self, url: str, port: str, *options: str) -> bytes:
        route = "--noproxy", "*", "--connect-to", f"::{self.address}:{port}"
        done = subprocess.run(
            ["curl", "-fsS", *route, "--cacert", self.ca, *options, url], capture_output=True, check=False
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def visit(self, link: str) -> None:
        """Write ``shop/a`` with boto3, and read it with curl and through its share link."""
        import boto3  # noqa: PLC0415 - it takes time
        from botocore.config import Config  # noqa: PLC0415

        route = socket.getaddrinfo(self.address, self.s3_port, type=socket.SOCK_STREAM)
        with (
            patch("socket.getaddrinfo", lambda *_, **__: route),
            patch.dict(os.environ, AWS_EC2_METADATA_DISABLED="true"),
        ):
            s3 = boto3.client(
                "s3",
                "us-east-1",
                endpoint_url=f"https://{NAME}:{self.s3_port}",
                verify=self.ca,
                aws_access_key_id="admin",
                aws_secret_access_key=self.key,
                config=Config(proxies={}, retries={"total_max_attempts": 1}),
            )
            with closing(s3):
                s3.put_object(Bucket="shop", Key="a", Body=b"invoice")
        url = f"https://{NAME}:{self.http_port}/files/shop/a"
        assert self.curl(url, self.http_port, "-u", f"admin:{self.token}") == b"invoice"
        assert self.curl(link, self.s3_port) == b"invoice"


def main() -> None:
    *fields, link = sys.argv[1:]
    visitor = Visitor(*fields)
    is_last = False
    while not is_last:
        is_last = bool(select.select([sys.stdin], [], [], 0.05)[0])
        visitor.visit(link)
        print(presented((visitor.address, int(visitor.s3_port)), NAME, Path(visitor.ca)), flush=True)  # noqa: T201


if __name__ == "__main__":
    main()
