"""An HTTP port that the tests of this folder share. Each test uses files of its own."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.gateway import Web, alone, web_next_to


@pytest.fixture(scope="package")
def web() -> Iterator[Web]:
    with alone() as client_port, web_next_to(client_port) as web:
        yield web


@pytest.fixture
def path(request: pytest.FixtureRequest) -> str:
    """The URL of a file that only this test uses. It doesn't exist yet."""
    return f"/files/{request.node.name.replace('[', '/').replace(']', '')}"
