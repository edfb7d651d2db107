"""An in-memory server for the programs to connect to."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from fileserver.config import Address
from tests.support.programs import Run, invoke
from tests.support.standalone import standalone_server


@pytest.fixture
def alone() -> Iterator[Address]:
    """An in-memory server for one test, so that no test sees what another has left."""
    with standalone_server() as address:
        yield address


@pytest.fixture
def fs(alone: Address) -> Run:
    """Run ``bin/fs`` with that server."""

    def run(*arguments: str | Path, content: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        return invoke("fs", "--servers", str(alone), *arguments, content=content)

    return run
