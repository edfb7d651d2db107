"""S3 clients that talk only to a server on this machine."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from threading import Event, Thread
from typing import Any

import boto3
from botocore.config import Config


def s3_client(port: int, user: str, key: str, authority: Path | None = None) -> closing[Any]:
    """Return a client of an S3 port, with TLS if there is an authority. Its keys are given, so it looks for none."""
    config = Config(signature_version="s3v4", retries={"total_max_attempts": 1}, proxies={})
    url = f"{'https' if authority else 'http'}://127.0.0.1:{port}"
    keys = {"aws_access_key_id": user, "aws_secret_access_key": key}
    return closing(
        boto3.client("s3", "us-east-1", endpoint_url=url, verify=authority and str(authority), config=config, **keys)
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
