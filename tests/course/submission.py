"""Grades a student's files in a fresh copy of the assignment, so that their other changes have no effect."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.course.parts import FILES, HANDOUT, LEVEL, ROOT, SERVER

_FILE_BYTES_MAX = 1 << 20


class BadSubmission(Exception):
    """The directory can't be graded. The text says why."""


def grade_submission(directory: Path, arguments: Sequence[str]) -> int:
    """Run ``bin/grade`` with these arguments on the student's files, and return its exit status."""
    is_copy = (ROOT / HANDOUT).exists()
    level = LEVEL if is_copy else 2 if (directory / SERVER).exists() else 1
    files = _read(directory, level)
    with TemporaryDirectory(prefix="quintet-grade-") as temporary:
        copy = Path(temporary, "copy")
        if is_copy:
            for name in ("fileserver", "lab", "raftnode", "statemachine", "tests"):
                shutil.copytree(ROOT / name, copy / name, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            from tests.course.assignment import write  # noqa: PLC0415 - a copy doesn't have it

            write(copy, level=level)
        for name, content in files.items():
            (copy / name).write_bytes(content)
        command = [sys.executable, "-P", "-m", "tests.course.grade", *arguments]
        environment = {**os.environ, "PYTHONPATH": str(copy), "PYTHONDONTWRITEBYTECODE": ""}
        return subprocess.run(command, cwd=copy, env=environment, check=False).returncode


def _read(directory: Path, level: int) -> dict[str, bytes]:
    if not directory.is_dir():
        raise BadSubmission(f"{directory} isn't a directory: name the top of the student's copy")
    files = {}
    for name in FILES[level]:
        path = directory / name
        if not path.resolve().is_relative_to(directory.resolve()):  # A link could lead to a solution.
            raise BadSubmission(f"{path} is a link that leaves the submission: ask for the file itself")
        if path.is_file():
            if path.stat().st_size > _FILE_BYTES_MAX:
                raise BadSubmission(f"{path} has more than {_FILE_BYTES_MAX} bytes, so it is hardly source code")
            files[name] = path.read_bytes()
    if not files:
        raise BadSubmission(f"{directory} has none of the files of level {level}, such as {FILES[level][-1]}")
    for name in sorted({*FILES[level]} - files.keys()):
        sys.stderr.write(f"bin/grade: the submission lacks {name}, so the handout's version counts\n")
    return files
