"""Few files depend on the cluster version, and only the store knows the versions before the previous release's."""

import ast
import re
from pathlib import Path

import pytest

from fileserver.model import versions

pytestmark = pytest.mark.full

ROOT = Path(__file__).resolve().parents[2]
ASKING_FILES_MAX = 20
SOURCES = {
    str(path.relative_to(ROOT)): path.read_text()
    for package in ("fileserver", "raftnode", "statemachine")
    for path in (ROOT / package).rglob("*.py")
}
VERSION = re.compile(r"\b(cluster_version|VERSION_\d+|\w+_SINCE|(PREVIOUS|SUPPORTED)_VERSION)\b")


def asks_about_versions(source: str) -> bool:
    """Return whether a module compares the cluster version, or has a proposal compare it."""
    nodes = ast.walk(ast.parse(source)) if VERSION.search(source) else ()
    comparisons = (ast.unparse(node) for node in nodes if isinstance(node, ast.Compare))
    return "is_too_new_for" in source or any(map(VERSION.search, comparisons))


def test_few_files_ask_about_versions() -> None:
    asking = sorted(path for path, source in SOURCES.items() if asks_about_versions(source))
    assert "fileserver/store/store.py" in asking
    assert len(asking) <= ASKING_FILES_MAX, f"declare a command with `since`, or ask in one of these: {asking}"


def test_only_the_store_knows_older_versions() -> None:
    gates = {name: it for name, it in vars(versions).items() if re.fullmatch(r"\w+_SINCE|VERSION_\d+", name)}
    old = [name for name, it in gates.items() if it <= versions.PREVIOUS_VERSION]
    knowing = {path for path, source in SOURCES.items() if any(name in source for name in old)}
    assert {path for path in knowing if not path.startswith("fileserver/store/")} == {"fileserver/model/versions.py"}
