"""Servers of this build that stay at cluster version 6, as they do while a member still runs release 0.7.0."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

_FOLDER = str(Path(__file__).parent)


@contextmanager
def servers_at_version_6() -> Iterator[None]:
    """Cap the cluster version of the servers that start during the block, through this folder's `sitecustomize`."""
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("QUINTET_UNRELEASED")
        patch.setenv("PYTHONPATH", _FOLDER, prepend=os.pathsep)
        patch.setattr(sys, "path", [_FOLDER, *sys.path])  # fileserver.testing passes this on instead of PYTHONPATH.
        yield
