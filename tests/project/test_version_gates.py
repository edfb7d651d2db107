"""Only the store knows the versions before the previous release's."""

import re
from pathlib import Path

import pytest

from fileserver.model import versions

pytestmark = pytest.mark.full

ROOT = Path(__file__).resolve().parents[2]
SOURCES = {
    str(path.relative_to(ROOT)): path.read_text()
    for package in ("fileserver", "raftnode", "statemachine")
    for path in (ROOT / package).rglob("*.py")
}


def test_only_the_store_knows_older_versions() -> None:
    gates = {name: it for name, it in vars(versions).items() if re.fullmatch(r"\w+_SINCE|VERSION_\d+", name)}
    old = [name for name, it in gates.items() if it <= versions.PREVIOUS_VERSION]
    knowing = {path for path, source in SOURCES.items() if any(name in source for name in old)}
    assert {path for path in knowing if not path.startswith("fileserver/store/")} == {"fileserver/model/versions.py"}
