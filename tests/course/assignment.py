"""The program behind ``bin/assignment``: write a small copy of the project in which students write Raft."""

from __future__ import annotations

import argparse
import ast
import shutil
import sys
import textwrap
from collections.abc import Iterable, Iterator
from pathlib import Path
from string import Template
from tempfile import TemporaryDirectory

from fileserver.build import full_version
from tests.course.gaps import GAPS, LEVEL_2_CHANGES, LEVEL_2_KEPT, LEVEL_2_REMOVED, Gap
from tests.course.parts import FILES, HANDOUT, PARTS, ROOT, WRITTEN

COURSE = Path(__file__).parent
_SCENARIOS = ("churn", "cluster", "requests", "seeds", "test_mit_3a_3b", "test_mit_3c", "test_mit_3d")
_GRADER = ("__init__", "grade", "hints", "isolation", "mistakes", "parts", "rules", "running", "stage", "story")
COPIED = (
    ".gitattributes",
    "LICENSE",
    "requirements.lock",
    *(f"bin/{name}" for name in ("_bootstrap", "_make_environment.py", "fileserver", "fs", "grade", "start_cluster")),
    "fileserver",
    "lab",
    "raftnode",
    "statemachine",
    "tests/course/checks",
    *(f"tests/course/{name}.py" for name in (*_GRADER, "submission")),
    "tests/stage2_statemachine/harness.py",
    "tests/stage2_statemachine/simulated.py",
    *(f"tests/stage5_evidence/simulation/scenarios/{name}.py" for name in _SCENARIOS),
    "tests/support/simulation/log_size.py",
)
_IGNORED = "/.venv\n/.venv.lock\n/.venv-quintet\n/data/\n/*.html\n__pycache__/\n"
_WIDTH = 120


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
    comment = textwrap.wrap(f"TODO part {gap.part}: {gap.task}" if gap.part else gap.task, _WIDTH - len(indent) - 2)
    code = gap.starter or f'raise NotImplementedError("{gap.function}")'
    lines[taken.start : taken.stop] = [*(f"{indent}# {line}" for line in comment), indent + code]
    return "\n".join(lines) + "\n"


def cut_gaps(directory: Path, gaps: Iterable[Gap]) -> None:
    for gap in gaps:
        path = directory / gap.file
        path.write_text(with_gap(path.read_text(encoding="utf-8"), gap), encoding="utf-8")


def replace_raft(directory: Path) -> None:
    """Take our Raft out, and put in the empty server of level 2 with its surroundings."""
    for name in LEVEL_2_REMOVED:
        (directory / name).unlink()
    for name, beginnings in LEVEL_2_KEPT.items():
        source = (directory / name).read_text(encoding="utf-8")
        statements = (ast.get_source_segment(source, each) for each in ast.parse(source).body)
        kept = [each for each in statements if each.startswith(beginnings)]
        text = "\n\n".join(['"""Your Raft is in ``statemachine/server.py``."""', *kept])
        (directory / name).write_text(text + "\n", encoding="utf-8")
    for path in (COURSE / "level_2").glob("*.py"):
        shutil.copy(path, directory / "statemachine")
    cut_gaps(directory, LEVEL_2_CHANGES)


def page(name: str, level: int, solved: int) -> str:
    """Return a page of the copy, with the lists that follow from the gaps."""
    values = {f"title_{number}": f"Part {number}: {part.title}" for number, part in PARTS.items()}
    for number in WRITTEN:
        places = [f"- `{gap.function}` in `{gap.file}`" for gap in GAPS if gap.part == number]
        values[f"gaps_{number}"] = "This part is solved in your copy." if number <= solved else "\n".join(places)
    values["files"] = "\n".join(f"- `{file}`" for file in FILES[level])
    for shared in ("store", "whole"):
        values[shared] = _filled(shared, values).rstrip()
    return _filled(name, values)


def _filled(name: str, values: dict[str, str]) -> str:
    return Template((COURSE / "pages" / f"{name}.md").read_text(encoding="utf-8")).substitute(values)


def write(directory: Path, solved: int = 0, level: int = 1) -> None:
    """Write the copy. Its gaps come last, so an interruption must not leave it under its final name."""
    directory.parent.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(prefix=".quintet-assignment-", dir=directory.parent) as temporary:
        draft = Path(temporary, "draft")
        for name in (*COPIED, "bin/simulate") if level == 1 else COPIED:  # Its faults need more than the paper's Raft.
            (draft / name).parent.mkdir(parents=True, exist_ok=True)
            if (ROOT / name).is_dir():
                shutil.copytree(ROOT / name, draft / name, ignore=shutil.ignore_patterns(".*", "__pycache__"))
            else:
                shutil.copy(ROOT / name, draft / name)
        cut_gaps(draft, [gap for gap in GAPS if gap.part > solved and gap.file in FILES[level]])
        if level == 2:
            replace_raft(draft)
        (draft / ".gitignore").write_text(_IGNORED, encoding="utf-8")
        (draft / "README.md").write_text(page("readme", level, solved), encoding="utf-8")
        (draft / HANDOUT).write_text(page(f"level_{level}", level, solved), encoding="utf-8")
        draft.rename(directory)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="bin/assignment",
        description="Write a copy of the project in which students fill in the store and Raft. See docs/raft.md.",
    )
    parser.add_argument("directory", metavar="DIR", type=Path, help="where to write it; it must be new or empty")
    parser.add_argument(
        "--level", type=int, choices=FILES, default=1, help="1: fill gaps in our Raft (default); 2: write all of Raft"
    )
    parser.add_argument(
        "--solved", type=int, choices=(0, *WRITTEN), default=0, metavar="N", help="leave the first N parts solved"
    )
    parser.add_argument("--version", action="version", version=f"quintet {full_version()}")
    options = parser.parse_args()
    directory = options.directory.resolve()
    if options.level == 2 and options.solved > 1:
        parser.error("at level 2, the parts from 2 on share their methods, so --solved can only be 0 or 1")
    if any(directory.is_relative_to(ROOT / Path(name).parts[0]) for name in COPIED):
        parser.error(f"{options.directory} is within what gets copied: choose a place outside the checkout")
    try:
        if directory.exists() and any(directory.iterdir()):
            parser.error(f"{options.directory} isn't empty: name a new directory")
        write(directory, options.solved, options.level)
    except OSError as error:
        parser.error(f"{error.filename}: {error.strerror}")
    sys.stdout.write(f"begin with {options.directory / HANDOUT}\n")


if __name__ == "__main__":
    main()
