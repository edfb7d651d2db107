"""Servers on which only the history knows the past of files without a rule."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

from fileserver.model.versions import UNRELEASED_VARIABLE
from tests.support.programs import invoke


def turn_off_net(server: object) -> None:
    """Turn off the safety net of a cluster without users."""
    done = invoke("fs", "--servers", str(server), "keep", "--net-days", "0", "--yes")
    assert done.returncode == 0, done.stderr


@contextmanager
def before_the_net() -> Iterator[None]:
    """Hold the servers that start meanwhile at cluster version 11, in which an undo saves the history's content."""
    with mock.patch.dict(os.environ, {UNRELEASED_VARIABLE: "0"}):
        yield
