"""Builds and parses requests of the line protocol."""

from __future__ import annotations

from collections.abc import Sequence

from fileserver.protocol.parser import RequestParser
from fileserver.protocol.requests import BadRequest, Request

MAX_FILE_BYTES = 1000
"""The limit of most tests' parsers."""


def attributes(encoded: bytes, date: bytes = b"") -> bytes:
    return b"attributes %d %b\r\n%b\r\n" % (len(encoded), date, encoded)


def parse(*chunks: bytes, max_file_bytes: int = MAX_FILE_BYTES) -> list[Request]:
    """Feed the chunks one by one and take all requests after each."""
    parser = RequestParser(max_file_bytes)
    requests = []
    for chunk in chunks:
        parser.feed(chunk)
        requests += parser.next_requests(1000)
    return requests


def whys(requests: Sequence[Request]) -> list[tuple[str, bool]]:
    """Take what went wrong, where only that is expected."""
    faults = [request for request in requests if isinstance(request, BadRequest)]
    assert len(faults) == len(requests), requests
    return [(fault.why, fault.close) for fault in faults]
