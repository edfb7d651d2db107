"""Holds servers at the oldest cluster version in which they serve, as an older member would."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

DISABLE_LATER_VERSIONS = (
    "from fileserver.host.process import unreleased\n"
    "from fileserver.model.versions import PREVIOUS_VERSION\n"
    "unreleased.enabled_version = lambda: PREVIOUS_VERSION\n"
)


def hold_at_previous_version(monkeypatch: pytest.MonkeyPatch, folder: Path) -> None:
    """Hold the servers that inherit this process's path. A `ProcessCluster` needs `AT_PREVIOUS_VERSION` instead."""
    (folder / "sitecustomize.py").write_text(DISABLE_LATER_VERSIONS)
    monkeypatch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)
    monkeypatch.syspath_prepend(folder)  # fileserver.testing passes this on instead.
