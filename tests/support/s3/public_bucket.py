"""A bucket that everybody may read, on servers from ``init``, and requests for it that tests send themselves."""

from __future__ import annotations

import hashlib
import json
import socket
import ssl
from base64 import b64encode
from http.client import HTTPResponse
from typing import Final
from urllib.parse import urlsplit

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests.support.prepared_servers import PATIENCE_SECONDS, Site
from tests.support.s3_clients import s3_client

S3_OFFSET: Final = 300
_PUBLIC: Final = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::pub/*"}


class PublicBucket:
    """The bucket ``pub``, through a site's first machine. Its client ``s3`` is the admin's, and never retries."""

    def __init__(self, site: Site) -> None:
        first = site.machines[0]
        self.port = first.port + S3_OFFSET
        self.context = ssl.create_default_context(cafile=site.tls.ca)
        with site.admin(first) as admin:
            self.secret_key = admin.users.new_key("admin")
        self.s3 = site.enter_context(s3_client(self.port, "admin", self.secret_key, site.tls.ca))
        self.s3.create_bucket(Bucket="pub")
        self.s3.put_bucket_policy(Bucket="pub", Policy=json.dumps({"Version": "2012-10-17", "Statement": [_PUBLIC]}))

    def store(self, key: str, content: bytes, content_type: str = "application/octet-stream") -> None:
        self.s3.put_object(Bucket="pub", Key=key, Body=content, ContentType=content_type)

    def read(self, key: str) -> bytes:
        return self.s3.get_object(Bucket="pub", Key=key)["Body"].read()

    def sizes(self, prefix: str) -> dict[str, int]:
        """Return the size of each object with this prefix."""
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket="pub", Prefix=prefix)
        return {each["Key"]: each["Size"] for page in pages for each in page.get("Contents", ())}

    def head(self, method: str, target: str, *headers: str) -> bytes:
        """Return the head of a request."""
        return "\r\n".join([f"{method} {target} HTTP/1.1", f"Host: 127.0.0.1:{self.port}", *headers, "", ""]).encode()

    def get(self, key: str, *headers: str) -> bytes:
        """Return the admin's request for an object."""
        return self.head("GET", self._signed("get_object", key), *headers)

    def put(self, key: str, size_bytes: int, *headers: str) -> bytes:
        """Return the head of the admin's upload."""
        return self.head("PUT", self._signed("put_object", key), f"Content-Length: {size_bytes}", *headers)

    def delete_objects(self, document: bytes) -> bytes:
        """Return the admin's DeleteObjects request."""
        md5 = b64encode(hashlib.md5(document, usedforsecurity=False).digest()).decode()
        request = AWSRequest("POST", f"https://127.0.0.1:{self.port}/pub?delete", {"Content-MD5": md5}, document)
        S3SigV4Auth(Credentials("admin", self.secret_key), "s3", "us-east-1").add_auth(request)
        headers = (f"{name}: {value}" for name, value in request.headers.items())
        return self.head("POST", "/pub?delete", f"Content-Length: {len(document)}", *headers) + document

    def connect_tcp(self) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.port), PATIENCE_SECONDS)

    def connect(self) -> ssl.SSLSocket:
        return self.context.wrap_socket(self.connect_tcp(), server_hostname="127.0.0.1")

    def connect_as_from_afar(self) -> ssl.SSLSocket:
        """Connect with small packets and a small window. Otherwise loopback hides a slow reader's progress."""
        connection = socket.socket()
        connection.settimeout(PATIENCE_SECONDS)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8192)
        connection.connect(("127.0.0.1", self.port))
        return self.context.wrap_socket(connection, server_hostname="127.0.0.1")

    def _signed(self, operation: str, key: str) -> str:
        url = urlsplit(self.s3.generate_presigned_url(operation, {"Bucket": "pub", "Key": key}))
        return f"{url.path}?{url.query}"


def response_on(connection: socket.socket) -> HTTPResponse:
    """Read the head of the only response that is due."""
    response = HTTPResponse(connection)
    try:
        response.begin()
    except BaseException:
        response.close()
        raise
    return response


def status_on(connection: socket.socket) -> int:
    """Read the only response that is due, and return its status."""
    with response_on(connection) as response:
        response.read()
        return response.status
