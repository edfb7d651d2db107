"""Print which share of the product's functions the random tests enter: ``python -m tests.reach``."""

from __future__ import annotations

import argparse
import ast
import os
import site
import subprocess
import sys
import venv
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = ("fileserver", "raftnode", "statemachine")
FUZZ = ("tests.stage5_evidence.fuzzing.cli", "--engine", "own")
RUNS = {
    "simulator": [("fileserver.cli", "simulate", "--seeds", "30", "--seconds", "10")],
    "fuzzers": [(*FUZZ, "all", "--inputs", "300"), (*FUZZ, "server", "--minutes", "0.5")],
    "product": [
        ("pytest", "-q", "--timeout=0", "-o", "faulthandler_timeout=0", str(ROOT / "tests/product/test_product.py"))
    ],
}
"""The modules that each random test runs, with their arguments."""


class Function(NamedTuple):
    file: str
    line: int
    """That of its first decorator, as in its code object."""
    name: str

    @property
    def folder(self) -> str:
        """The package, or the part of ``fileserver``."""
        parts = Path(self.file).parts
        return "/".join(parts[:2]) if parts[0] == "fileserver" and len(parts) > 2 else parts[0]


def functions_in(root: Path, file: Path) -> Iterator[Function]:
    """Yield the functions of a file, except for declarations without a body, as in protocols."""
    for node in ast.walk(ast.parse(file.read_text(encoding="utf-8"))):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and not all(map(_is_constant, node.body)):
            yield Function(str(file.relative_to(root)), [*node.decorator_list, node][0].lineno, node.name)


def _is_constant(statement: ast.stmt) -> bool:
    return isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant)


def entered_by(root: Path, commands: list[tuple[str, ...]]) -> set[Function]:
    """Run modules, and return the functions below the root that they or their child processes have entered.

    The modules run in a temporary environment whose Python starts the recorder. Environment variables would not reach
    every child, since tests clear them.
    """
    with TemporaryDirectory() as name:
        place, record = Path(name), Path(name, "record")
        record.touch()
        venv.create(place / "environment", symlinks=True)
        (packages,) = place.glob("environment/lib/python3*/site-packages")
        (packages / "reach_recorder.py").symlink_to(Path(__file__).with_name("recorder.py"))
        starting = f"import reach_recorder; reach_recorder.start({f'{root}/'!r}, {str(record)!r})"
        (packages / "reach.pth").write_text("\n".join([str(root), *site.getsitepackages(), starting]))
        for command in commands:
            python = place / "environment/bin/python"
            if subprocess.run([python, "-m", *command], cwd=place, stdout=sys.stderr, check=False).returncode:
                sys.stderr.write(f"{' '.join(command)} has failed, and may have entered less than usual\n")
        lines = (line.rsplit(":", 2) for line in record.read_text(encoding="utf-8").splitlines())
        return {Function(file, int(line), name) for file, line, name in lines}


def table(functions: set[Function], entered: dict[str, set[Function]]) -> Iterator[str]:
    """Yield a line for each folder, with the share that each test has entered."""
    folders = defaultdict(set)
    for function in sorted(functions):
        folders[function.folder].add(function)
    columns = {**entered, "together": set().union(*entered.values())}
    yield f"{'':<26}{'functions':>11}" + "".join(f"{name:>11}" for name in columns)
    for folder, members in {**folders, "all": functions}.items():
        shares = (len(members & each) / len(members) for each in columns.values())
        yield f"{folder:<26}{len(members):>11}" + "".join(f"{share:>11.0%}" for share in shares)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.reach", description=__doc__.partition(":")[0] + ".")
    parser.add_argument("tests", nargs="*", metavar="TEST", help=f"{', '.join(RUNS)}; by default all")
    names = parser.parse_args().tests or [*RUNS]
    if unknown := {*names} - RUNS.keys():
        parser.error(f"there is no random test named {min(unknown)!r}; choose from {', '.join(RUNS)}")
    os.environ.setdefault("PRODUCT_SECONDS", "180")
    files = (file for package in PACKAGES for file in (ROOT / package).rglob("*.py"))
    lab = ROOT / "fileserver/lab"
    functions = {each for file in files if not file.is_relative_to(lab) for each in functions_in(ROOT, file)}
    entered = {name: entered_by(ROOT, RUNS[name]) for name in names}
    missed = (f"{each.file}:{each.line}: {each.name}" for each in sorted(functions.difference(*entered.values())))
    sys.stdout.write("\n".join(["Never entered:", *missed, "", *table(functions, entered), ""]))


if __name__ == "__main__":
    main()
