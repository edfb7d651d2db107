"""S3 clients that talk only to a server on this machine."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from threading import Event, Thread
from typing import Any

import boto3
from botocore.config import Config


def s3_client(port: int, user: str, key: str, authority: Path | None = None) -> closing[Any]:
    """Return a client of an S3 port, with TLS if there is an authority. Its keys are given, so it looks for none."""
    return _client("s3", port, authority, user, key)


def temporary_key(port: int, user: str, key: str, policy: object, authority: Path | None = None) -> Any:
    """Return the credentials of a temporary key that a user has requested."""
    with _client("sts", port, authority, user, key) as sts:
        return sts.get_federation_token(Name="test", Policy=json.dumps(policy))["Credentials"]


def temporary_s3_client(port: int, user: str, key: str, policy: object, authority: Path | None = None) -> closing[Any]:
    """Return a client like `s3_client`, but with a temporary key that the user has requested."""
    issued = temporary_key(port, user, key, policy, authority)
    return _client("s3", port, authority, issued["AccessKeyId"], issued["SecretAccessKey"], issued["SessionToken"])


def _client(
    service: str, port: int, authority: Path | None, user: str, key: str, token: str | None = None
) -> closing[Any]:
    version = "s3v4" if service == "s3" else "v4"
    config = Config(signature_version=version, retries={"total_max_attempts": 1}, proxies={})
    url = f"{'https' if authority else 'http'}://127.0.0.1:{port}"
    keys = {"aws_access_key_id": user, "aws_secret_access_key": key, "aws_session_token": token}
    return closing(
        boto3.client(service, "us-east-1", endpoint_url=url, verify=authority and str(authority), config=config, **keys)
    )


@contextmanager
def flooding(s3: Any, bucket: str, name: str) -> Iterator[None]:
    """Read an object in a loop during a ``with`` block."""
    has_ended = Event()

    def flood() -> None:
        while not has_ended.wait(0.005):
            s3.get_object(Bucket=bucket, Key=name)["Body"].read()

    thread = Thread(target=flood)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()
