"""Tests share code through helper modules, so that editing or deleting a test module can't break another one."""

import ast
import re

import pytest

from tests.support.checkouts import ROOT

pytestmark = pytest.mark.full

GRADER = ROOT / "tests/course/checks/scenarios.py"
"""It imports test modules to run their tests against a student's Raft."""


def imported_tests(source: str) -> list[str]:
    """Return the dotted names of what some code imports from test modules."""
    names = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            names += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            names += [f"{node.module}.{alias.name}" for alias in node.names]
    return [name for name in names if re.search(r"\btest_", name)]


def test_no_module_imports_from_a_test_module():
    paths = sorted(set(ROOT.glob("tests/**/*.py")) - {GRADER})
    found = [f"{path.relative_to(ROOT)}: {name}" for path in paths for name in imported_tests(path.read_text())]
    assert not found, "move the shared code to tests/support"


@pytest.mark.parametrize(
    "source",
    [
        "import tests.project.test_tiers",
        "from tests.project import test_tiers as tiers",
        "def later():\n    from tests.project.test_tiers import helper",
    ],
)
def test_every_form_of_import_is_found(source):
    assert imported_tests(source)
