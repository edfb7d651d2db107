"""The program behind ``bin/assignment``: write a copy of the project in which Raft and the store have gaps."""

from __future__ import annotations

import argparse
import ast
import shutil
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from fileserver.build import full_version
from tests.course.gaps import GAPS, Gap
from tests.course.parts import PARTS

ROOT = Path(__file__).resolve().parents[2]
COPIED = (
    "bin",
    "deploy",
    "docs",
    "fileserver",
    "raftnode",
    "statemachine",
    "tests",
    "LICENSE",
    "*.md",
    "requirements*.lock",
    "*.toml",
    "*.py",
)
LEFT_OUT = (
    "bin/assignment",
    "tests/course/assignment.py",
    "tests/course/gaps.py",
    "tests/project",
    "tests/stage4_cluster/operations/test_containers.py",
    "tests/stage5_evidence/planted",
    "tests/stage5_evidence/simulation/test_planted_bugs.py",
)
"""Files that quote the solution, or need one that does."""
HANDOUT = "ASSIGNMENT.md"
_WIDTH = 120
_INTRODUCTION = """\
# Assignment: a replicated file server

This is a copy of Quintet in which the essential statements of the store and of Raft are missing. Write them, one part
after another. You need the paper *In Search of an Understandable Consensus Algorithm* by Diego Ongaro and John
Ousterhout. The code quotes Ongaro's thesis, whose Figure 3.1 is the paper's Figure 2, and whose Figure 5.3 is its
Figure 13.

```sh
bin/grade 1        # runs the tests of part 1, and shows the score and the first failure
bin/grade          # all parts
```

Each gap is a comment that begins with `TODO part`. The docstring above it has the rule, and the comment says what to
use. The code around a gap does what a real server needs beyond the paper, and you needn't understand it. Tests that
`bin/grade` doesn't run may fail until you have finished.
"""


def lines_of(gap: Gap, source: str) -> range:
    """Return the indexes of the lines that a gap takes. Raises LookupError if the source has changed too much."""
    scope: ast.AST = ast.parse(source)
    for name in gap.function.split("."):
        scope = {getattr(each, "name", None): each for each in scope.body}[name]
    lines = source.splitlines()
    for block in _blocks(scope):
        starts = [lines[each.lineno - 1].strip() for each in block]
        first = next((at for at, text in enumerate(starts) if text.startswith(gap.first)), None)
        if first is not None:
            after = [at for at, text in enumerate(starts) if at > first and text.startswith(gap.until)]
            last = after[0] - 1 if gap.until else -1
            return range(block[first].lineno - 1, block[last].end_lineno)
    raise LookupError(f"{gap.function} has no statement that begins with {gap.first!r}")


def _blocks(function: ast.FunctionDef) -> Iterator[list[ast.stmt]]:
    """Yield the statements after the docstring, and then those of each branch."""
    yield function.body[ast.get_docstring(function) is not None :]
    for each in ast.walk(function):
        if isinstance(each, ast.If):
            yield from (each.body, each.orelse)


def with_gap(source: str, gap: Gap) -> str:
    lines, taken = source.splitlines(), lines_of(gap, source)
    indent = lines[taken.start].removesuffix(lines[taken.start].lstrip())
    comment = textwrap.wrap(f"TODO part {gap.part}: {gap.task}", _WIDTH - len(indent) - 2)
    code = gap.starter or f'raise NotImplementedError("{gap.function}")'
    lines[taken.start : taken.stop] = [*(f"{indent}# {line}" for line in comment), indent + code]
    return "\n".join(lines) + "\n"


def cut_gaps(directory: Path, solved: int = 0) -> None:
    """Write the files that have gaps, with the solutions of the first parts."""
    for file in {gap.file for gap in GAPS}:
        source = (ROOT / file).read_text(encoding="utf-8")
        for gap in GAPS:
            if gap.file == file and gap.part > solved:
                source = with_gap(source, gap)
        (directory / file).write_text(source, encoding="utf-8")


def handout() -> str:
    sections = [_INTRODUCTION]
    for number, part in PARTS.items():
        places = "".join(f"- `{gap.function}` in `{gap.file}`\n" for gap in GAPS if gap.part == number)
        sections.append(f"## Part {number}: {part.title}\n\n{part.introduction}\n\n{places}".rstrip() + "\n")
    return "\n".join(sections)


def write(directory: Path, solved: int = 0) -> None:
    """Write the copy. Its gaps come last, so an interruption must not leave it under its final name."""

    def ignored(folder: str, names: list[str]) -> list[str]:
        inside = Path(folder).relative_to(ROOT)
        return [name for name in names if name.startswith((".", "__pycache__")) or str(inside / name) in LEFT_OUT]

    directory.parent.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(prefix=".quintet-assignment-", dir=directory.parent) as temporary:
        draft = Path(temporary, "draft")
        draft.mkdir()
        for path in (path for pattern in COPIED for path in ROOT.glob(pattern) if path.name[0] != "."):
            if path.is_dir():
                shutil.copytree(path, draft / path.name, ignore=ignored)
            else:
                shutil.copy(path, draft)
        cut_gaps(draft, solved)
        (draft / HANDOUT).write_text(handout(), encoding="utf-8")
        draft.rename(directory)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="bin/assignment",
        description="Write a copy of the project in which students fill in the store and Raft. See docs/raft.md.",
    )
    parser.add_argument("directory", metavar="DIR", type=Path, help="where to write it; it must be new or empty")
    parser.add_argument(
        "--solved", type=int, choices=range(len(PARTS)), default=0, metavar="N", help="leave the first N parts solved"
    )
    parser.add_argument("--version", action="version", version=f"quintet {full_version()}")
    options = parser.parse_args()
    directory = options.directory.resolve()
    if any(directory.is_relative_to(ROOT / folder) for folder in COPIED):
        parser.error(f"{options.directory} is within what gets copied: choose a place outside the checkout")
    try:
        if directory.exists() and any(directory.iterdir()):
            parser.error(f"{options.directory} isn't empty: name a new directory")
        write(directory, options.solved)
    except OSError as error:
        parser.error(f"{error.filename}: {error.strerror}")
    sys.stdout.write(f"begin with {options.directory / HANDOUT}\n")


if __name__ == "__main__":
    main()
