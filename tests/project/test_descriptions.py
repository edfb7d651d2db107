"""What the project says about its tests, libraries and modules is true."""

from __future__ import annotations

import ast
import re
import tomllib
from pathlib import Path

import pytest

from tests.runner import ALONE, INSTALLATION, PARTS, ROOT, files_of, parse, steps_for

PACKAGES = ("fileserver", "raftnode", "statemachine")


def files_run_by(*arguments: str) -> set[Path]:
    run: set[Path] = set()
    for _, (program, *words) in steps_for(*parse([*arguments])):
        if program == "pytest":
            named = {file for word in words if word.startswith("tests") for file in files_of(Path(word))}
            ignored = [word.removeprefix("--ignore=") for word in words if word.startswith("--ignore=")]
            run |= {file for file in named if not any(map(file.is_relative_to, ignored))}
    return run


def test_the_runner_leaves_out_no_file(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)
    everything = {*files_of(Path("tests"))}
    assert files_run_by("all") == files_run_by("tests") | files_run_by("evidence") == everything
    evidence = (*ALONE, INSTALLATION, PARTS["stage5"], PARTS["simulation"])
    assert everything - files_run_by() == {file for each in evidence for file in files_of(Path(each))}


def test_the_table_of_libraries_has_the_dependencies() -> None:
    required = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    table = (ROOT / "ARCHITECTURE.md").read_text().partition("| library | for |\n|---|---|\n")[2].partition("\n\n")[0]
    listed = [name for row in table.splitlines() for name in row.split("|")[1].strip().split(", ")]
    assert sorted(listed) == sorted(re.split(r"[^\w-]", each)[0] for each in required)


def is_module(path: Path) -> bool:
    return path.with_suffix(".py").is_file() or path.is_dir()


def test_docstrings_name_modules_that_exist() -> None:
    missing = []
    for source in (each for package in PACKAGES for each in (ROOT / package).rglob("*.py")):
        text = source.read_text()
        named = [ROOT / each.replace(".", "/") for each in re.findall(r":mod:`~?(\w+(?:\.\w+)+)`", text)]
        if source.name == "__init__.py":  # Lists of modules have the form "* ``one``, ``other``: what they do".
            heads = re.findall(r"^\* ((?:``\w+``(?:, )?)+):", ast.get_docstring(ast.parse(text)) or "", re.MULTILINE)
            below = {each.stem for each in source.parent.rglob("*") if each.suffix in ("", ".py")}
            missing += [f"{source}: {name}" for name in re.findall(r"\w+", " ".join(heads)) if name not in below]
        missing += [f"{source}: {each.name}" for each in named if not is_module(each)]
    assert not missing, "\n".join(missing)


def test_documents_name_source_files_that_exist() -> None:
    sources = [str(each) for folder in (*PACKAGES, "tests", "bin") for each in (ROOT / folder).rglob("*.py")]
    for document in (ROOT / "ARCHITECTURE.md", ROOT / "CONTRIBUTING.md", ROOT / "README.md", *ROOT.glob("docs/*.md")):
        for named in re.findall(r"`([\w/]+\.py)`", document.read_text()):
            assert any(each.endswith(f"/{named}") for each in sources), f"{document.name} names {named}"
