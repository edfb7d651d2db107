"""A check on the general path of a write can't be forgotten in the shortcut.

Comparing both paths (``test_writes.py``) finds a missing check only if a drawn write happens to fail that check. So
this test reads the source, and lists every condition under which a write may be refused.
"""

from __future__ import annotations

import ast
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from fileserver import store

SOURCES = [path.read_text() for path in Path(store.__file__).parent.rglob("*.py")]
NAMESAKES = {*dir(list), "set", "replace", "merged"}
"""Calls that would be mistaken for functions of other commands."""
LEAVE_THE_SHORTCUT = [
    "known is not None",
    "self._state.unfinished_import is not None",
    "not name.startswith(prefixes)",
    "not self.rights.readable(prefix)",
    "file is None",
    "version not in (file.version, ANY_VERSION)",
    "attributes_bytes(attributes) > ATTRIBUTES_BYTES_MAX",
    "exceeded",
]
NEVER_TRUE_FOR_PLAIN_WRITES = [
    "file is None or is_lock(file)",  # Only after `ProtectNew`.
    "not commands and changes.rights == NO_RIGHTS and (state.cluster_version >= EMPTY_TRANSACTIONS_CHECKED_SINCE)",
    "self._is_staging_lost",
    "self.is_spent",
    "self._legacy_steps > max(steps, _LEGACY_STEPS_MAX)",
    "steps > _LEGACY_LIGHT_STEPS_MAX and earlier_steps > _LEGACY_STEPS_MAX",
]


def on_path(node: ast.AST, condition: str = "always") -> Iterator[tuple[ast.AST, str]]:
    """Yield all nodes with the innermost condition around each, except for the cases of other commands."""
    if isinstance(node, ast.match_case) and not re.search(r"\b(Write|Cas|CheckPrefix)\(", ast.unparse(node.pattern)):
        return
    yield node, condition
    for child in ast.iter_child_nodes(node):
        yield from on_path(child, ast.unparse(node.test) if isinstance(node, ast.If) else condition)


def checks_in(sources: Iterable[str]) -> Counter[str]:
    """Return the conditions of all refusals that `execute` may reach for a write, following calls by name."""
    functions = [node for text in sources for node in ast.walk(ast.parse(text)) if isinstance(node, ast.FunctionDef)]
    reached, checks = ["execute"], Counter[str]()
    for name in reached:
        for node, condition in (pair for function in functions if function.name == name for pair in on_path(function)):
            if isinstance(node, ast.Return) and name == "execute" and condition != "always":
                checks[condition] += 1
            elif isinstance(node, ast.Call):
                called = ast.unparse(node.func).rpartition(".")[2]
                if called == "Refused":
                    checks[condition] += 1
                elif called not in reached and called not in NAMESAKES:
                    reached.append(called)
    return checks


def test_the_shortcut_knows_every_check() -> None:
    assert checks_in(SOURCES) == Counter(LEAVE_THE_SHORTCUT + NEVER_TRUE_FOR_PLAIN_WRITES), (
        "plain writes bypass a new check: make `write_all` in fileserver/store/commands/shortcut.py return None "
        "whenever the check might fail, and then list its condition in this file"
    )


@pytest.mark.no_cover
@pytest.mark.full
@pytest.mark.parametrize("function", ["record", "write", "_add"])
def test_a_new_check_is_noticed(function: str) -> None:
    added = f"def {function}(): check_frozen()\ndef check_frozen():\n if is_frozen: raise Refused(DENIED)"
    assert "is_frozen" in checks_in([*SOURCES, added])
