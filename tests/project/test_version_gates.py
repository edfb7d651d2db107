"""Version checks are named after what they guard, and only the store knows the versions that no longer serve."""

import ast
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
GATES = {name: version for name, version in vars(versions).items() if name.endswith("_SINCE")}
READERS_OF_OLD_DATA = ("fileserver/store/", "fileserver/model/formats/")


def unnamed_checks(source: str) -> list[str]:
    """Return the identifiers that contain a version's number, and the comparisons of a version with a number."""
    found = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Compare):
            operands = [ast.unparse(each) for each in (node.left, *node.comparators)]
            has_version = any(each.endswith(("cluster_version", "supported_version", "since")) for each in operands)
            has_number = any(re.fullmatch(r"[1-9]\d*", each) for each in operands)  # 0 means "unknown".
            if has_version and has_number:
                found.append(ast.unparse(node))
        for field in ("id", "attr", "name", "arg"):
            identifier = getattr(node, field, None)
            if isinstance(identifier, str) and re.search(r"(?i)version_\d", identifier):
                found.append(identifier)
    return found


@pytest.mark.parametrize(
    "source", ["VERSION_8 = 8", "state.cluster_version >= 8", "7 < cluster_version", "def is_version_5(): ..."]
)
def test_an_unnamed_check_is_recognized(source: str) -> None:
    assert unnamed_checks(source)


def test_version_checks_are_named_after_behaviour() -> None:
    found = {path: checks for path, source in SOURCES.items() if (checks := unnamed_checks(source))}
    assert not found, "declare a constant that ends in _SINCE in fileserver/model/versions.py"


def test_every_gate_is_used() -> None:
    users = "\n".join(source for path, source in SOURCES.items() if path != "fileserver/model/versions.py")
    assert set(GATES) <= set(re.findall(r"\w+_SINCE", users))


def test_only_the_store_knows_older_versions() -> None:
    old = [name for name, it in GATES.items() if it <= versions.PREVIOUS_VERSION]
    knowing = {path for path, source in SOURCES.items() if any(name in source for name in old)}
    assert {path for path in knowing if not path.startswith(READERS_OF_OLD_DATA)} == {"fileserver/model/versions.py"}
