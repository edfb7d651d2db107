"""The environment with which this program was called, for the commands that it runs on the caller's behalf."""

from __future__ import annotations

import os
from base64 import b64decode
from contextlib import suppress
from itertools import count, takewhile
from pathlib import Path


def caller_environment() -> dict[str, str]:
    """Return the environment variables without the changes that starting this program has made."""
    # The script bin/fs saves them, because both the shell and bin/_bootstrap set and drop some.
    parts = takewhile(bool, (os.environ.get(f"_QUINTET_CALLER_{number}", "") for number in count(1)))
    if saved := "".join(parts):
        return _parse(b64decode(saved))

    # In the C locale, Python sets LC_CTYPE (PEP 538). Linux still has the original.
    environment = dict(os.environ)
    with suppress(OSError):
        original = _parse(Path("/proc/self/environ").read_bytes())
        environment.pop("LC_CTYPE", None)
        if "LC_CTYPE" in original:
            environment["LC_CTYPE"] = original["LC_CTYPE"]
    return environment


def _parse(block: bytes) -> dict[str, str]:
    entries = (os.fsdecode(entry).partition("=") for entry in block.split(b"\0"))
    return {name: value for name, equals, value in entries if name and equals}
