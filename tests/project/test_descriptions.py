"""What the project says about its libraries and modules is true, and its links work."""

from __future__ import annotations

import ast
import re
import tomllib
from collections import defaultdict
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest

from tests.runner import ROOT

PACKAGES = ("fileserver", "lab", "raftnode", "statemachine")
DESIGNS = (ROOT / "ARCHITECTURE.md", *ROOT.glob("fileserver/**/README.md"))
DOCUMENTS = sorted({*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), ROOT / "tests/README.md", *DESIGNS})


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
    folders = (*PACKAGES, "tests", "bin", "deploy", "docs/examples", "tools")
    sources = [str(each) for folder in folders for each in (ROOT / folder).rglob("*")]
    suffix = r"\.py|\.md|\.js\b|\.service|\.timer|\.ya?ml|\.toml"
    for document in DOCUMENTS:
        text = document.read_text()
        for named in re.findall(r"`([\w/]+\.py)`", text):
            assert any(each.endswith(f"/{named}") for each in sources), f"{document.name} names {named}"
        for named in re.findall(rf"(?<![\w/])(?:{'|'.join(PACKAGES)}|tests|bin|deploy)/[\w/@-]*(?:{suffix})?", text):
            assert (ROOT / named).exists(), f"{document.name} names {named}"


def test_the_architecture_lists_folders_that_exist() -> None:
    tree, parents = (ROOT / "ARCHITECTURE.md").read_text().split("```")[1], [ROOT]
    for indent, name in re.findall(r"^( *)(\w+)/", tree, re.MULTILINE):
        depth = len(indent) // 2
        parents[depth + 1 :] = [parents[depth] / name]
        assert parents[-1].is_dir()


def test_the_readme_of_the_tests_leads_to_the_core() -> None:
    readme = ROOT / "tests/README.md"
    linked = {readme.parent / path for path in re.findall(r"(?m)^\| \[.*?\]\((.*?)\)", readme.read_text())}
    marked = [each for each in ROOT.glob("tests/stage*/**/*.py") if b"pytest.mark.core" in each.read_bytes()]
    assert linked == {each.parent if each.name == "conftest.py" else each for each in marked}


def test_links_to_code_lead_to_the_file_that_defines_the_name() -> None:
    for document in DESIGNS:
        for name, path in re.findall(r"\[`([\w./]+)`\]\(([^)]+\.py)\)", document.read_text()):
            source = (document.parent / path).resolve()
            if name.endswith(".py"):
                assert str(source).endswith(f"/{name}"), f"{document} calls {path} {name}"
                continue
            scope = ast.parse(source.read_text())
            for part in name.split("."):
                scope = next((each for each in scope.body if getattr(each, "name", None) == part), None)
                assert scope, f"{document} links to {name}, which {path} doesn't define"


def prose_of(document: Path) -> str:
    return re.sub(r"(?s)```.*?```", "", document.read_text())


def anchors_of(document: Path) -> set[str]:
    """Return the anchors that GitHub gives to the headings."""
    headings = re.findall(r"^#+ (.*)", prose_of(document), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", each.lower()).replace(" ", "-") for each in headings}


def test_links_lead_to_pages_and_headings_that_exist() -> None:
    broken = []
    for document in DOCUMENTS:
        for path, anchor in re.findall(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)", prose_of(document)):
            target = document.parent / path if path else document
            if not target.exists() or (anchor and anchor not in anchors_of(target)):
                broken.append(f"{document.name}: {path}#{anchor}")
    assert not broken, "\n".join(broken)


@pytest.mark.full
def test_sources_name_pages_that_exist() -> None:
    sources = [each for package in PACKAGES for each in (ROOT / package).rglob("*.py")]
    for source in filter(Path.is_file, (*sources, *ROOT.glob("deploy/**/*"), *ROOT.glob("bin/*"))):
        text = re.sub(r"\s*\n[# ]*", " ", source.read_text())
        for heading, named, anchor in re.findall(r'(?:"([^"]+)" in )?\b(docs/[\w/-]+\.md)#?([\w-]*)', text):
            assert (ROOT / named).exists(), f"{source} names {named}"
            assert not anchor or anchor in anchors_of(ROOT / named), f"{source} names {named}#{anchor}"
            assert not heading or f"# {heading}\n" in prose_of(ROOT / named), f"{source} names {heading} in {named}"


def trees() -> Iterator[tuple[Path, ast.Module]]:
    for source in (each for package in PACKAGES for each in (ROOT / package).rglob("*.py")):
        yield source.relative_to(ROOT), ast.parse(source.read_text())


def stray_docstrings(tree: ast.Module) -> Iterator[int]:
    """Yield the line of each string that neither begins a definition nor follows an assignment."""
    for node in ast.walk(tree):
        for field in ("body", "orelse", "finalbody"):
            if not isinstance(body := getattr(node, field, None), list):
                continue
            for before, statement in pairwise([node, *body]):
                if not (isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant | ast.JoinedStr)):
                    continue
                if before is node:
                    is_attached = isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef)
                else:
                    is_assignment = isinstance(before, ast.Assign | ast.AnnAssign)
                    is_attached = is_assignment and before.end_lineno == statement.lineno - 1
                if not is_attached and getattr(statement.value, "value", None) is not ...:
                    yield statement.lineno


@pytest.mark.parametrize(
    ("source", "lines"),
    [
        ('"""Module."""\nA = 1\n"""A."""\ndef f():\n    """F."""\n    ...', []),
        ('A = 1\n"""A."""\n"""B, which was deleted."""', [3]),
        ('A = 1\n\n"""B, which was deleted."""', [3]),
        ('import os\n"""B, which was deleted."""', [2]),
        ('def f():\n    pass\n"""B, which was deleted."""', [3]),
    ],
)
def test_a_docstring_without_a_definition_is_noticed(source: str, lines: list[int]) -> None:
    assert [*stray_docstrings(ast.parse(source))] == lines


@pytest.mark.full
def test_every_docstring_follows_a_definition() -> None:
    assert [f"{path}:{line}" for path, tree in trees() for line in stray_docstrings(tree)] == []


@pytest.mark.full
def test_no_class_name_has_many_meanings() -> None:
    """Two classes may share a name, such as a request and the client's object for it."""
    places = defaultdict(list)
    for path, tree in trees():
        for node in tree.body:
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_") and "lab" not in path.parts:
                places[node.name].append(str(path))
    assert {name: paths for name, paths in places.items() if len(paths) > 2} == {}
