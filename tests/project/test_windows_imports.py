"""Code for Windows imports no module that only Unix provides, not even indirectly.

CI doesn't run Wine, and mypy accepts such imports on every platform.
"""

import ast
import re
from functools import cache
from pathlib import Path

import pytest

pytestmark = pytest.mark.full

ROOT = Path(__file__).resolve().parents[2]
UNIX_MODULES = {"fcntl", "grp", "pty", "pwd", "resource", "syslog", "termios", "tty"}
UNIX_FUNCTIONS = {
    "fileserver/cli/fs_commands/backups/backup.py": {"backup"},
    "fileserver/cli/fs_commands/backups/copy.py": {"_install", "_copied_prefix"},
    "fileserver/cli/fs_commands/notify.py": {"_install", "_refuse_to_bypass_job"},
    "fileserver/local_cluster/registry.py": {"_holder"},
}
"""The functions that import Unix code only after they or their callers have ruled out Windows, by file."""


def files_for_windows():
    arguments = (ROOT / "tests/platforms/mypy-windows.args").read_text().split()
    excluded = "|".join(each.removeprefix("--exclude=") for each in arguments if each.startswith("--exclude="))
    places = [ROOT / each for each in arguments if not each.startswith("--")]
    places.append(ROOT / "fileserver/testing/__init__.py")  # Applications' tests import it, even if they then skip.
    files = [file for place in places for file in ([place] if place.is_file() else place.rglob("*.py"))]
    return [file for file in files if not re.search(excluded, str(file))]


@cache
def syntax_of(file):
    return ast.parse(file.read_text())


def modules_in(statements):
    """Yield each name that may be an imported module, including the packages above it."""
    for statement in statements:
        if isinstance(statement, ast.Import | ast.ImportFrom):
            prefix = f"{statement.module}." if isinstance(statement, ast.ImportFrom) else ""
            for alias in statement.names:
                parts = (prefix + alias.name).split(".")
                yield from (".".join(parts[:length]) for length in range(1, len(parts) + 1))


@cache
def unconditional_imports(module):
    place = ROOT.joinpath(*module.split("."))
    for file in (place.with_suffix(".py"), place / "__init__.py"):
        if file.name in names_in(file.parent):
            return sorted({*modules_in(syntax_of(file).body)})
    return []


@cache
def names_in(folder):
    """List a folder. Where the file system ignores case, `exists` would take the class `Client` for ``client.py``."""
    return {each.name for each in folder.glob("*.py")}


def chain_to_unix(modules):
    """Return the shortest chain of imports from one of the modules to a Unix module, or None."""
    seen = {*modules}
    chains = [[each] for each in sorted(seen)]
    for chain in chains:
        if chain[-1] in UNIX_MODULES:
            return " -> ".join(chain)
        unseen = [each for each in unconditional_imports(chain[-1]) if each not in seen]
        seen.update(unseen)
        chains.extend([*chain, each] for each in unseen)
    return None


def test_modules_can_be_imported_on_windows():
    chains = {file: chain_to_unix(modules_in(syntax_of(file).body)) for file in files_for_windows()}
    assert {file: chain for file, chain in chains.items() if chain} == {}


def test_only_the_known_functions_import_unix_code():
    found, chains = {}, []
    for file in files_for_windows():
        for function in ast.walk(syntax_of(file)):
            is_function = isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
            if is_function and (chain := chain_to_unix(modules_in(ast.walk(function)))):
                found.setdefault(str(file.relative_to(ROOT)), set()).add(function.name)
                chains.append(f"{file.name}:{function.lineno} {function.name}: {chain}")
    assert found == UNIX_FUNCTIONS, "\n".join(chains)
