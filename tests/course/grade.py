"""The program behind ``bin/grade``: run the tests of the assignment, and show the score and the first failure."""

from __future__ import annotations

import argparse
import inspect
import io
import os
import shlex
import sys
import textwrap
from contextlib import redirect_stdout
from pathlib import Path

import pytest

from fileserver.build import full_version
from tests.course.parts import PARTS

ROOT = Path(__file__).resolve().parents[2]
_REAL_SERVERS = max(PARTS)
_SECONDS_MAX = 30
"""For a test without real servers. A student's loop may never end."""


class Score:
    """A plugin for pytest that counts the tests of one part."""

    def __init__(self) -> None:
        self.tests = self.passed = 0
        self.failures: dict[str, str] = {}

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self.tests = len(session.items)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            self.failures[report.nodeid] = f"The code can't be loaded:\n{_indented(report.longreprtext, -8)}"

    def pytest_runtest_makereport(self, item: pytest.Function, call: pytest.CallInfo) -> None:
        if call.when == "call" and call.excinfo is None:
            self.passed += 1
        if call.excinfo is not None and not call.excinfo.errisinstance(pytest.skip.Exception):
            self.failures.setdefault(item.nodeid, _explain(item, call.excinfo))
            if _is_timeout(call.excinfo):  # Each further test would probably take as long.
                self.failures = {item.nodeid: self.failures[item.nodeid], **self.failures}
                item.session.shouldstop = "the code doesn't return"


def _is_timeout(error: pytest.ExceptionInfo) -> bool:
    return error.errisinstance(pytest.fail.Exception) and "Timeout" in str(error.value)


def _indented(text: str, start: int = 0) -> str:
    return textwrap.indent("\n".join(text.splitlines()[start:][:12]), "    ")


def _explain(item: pytest.Function, error: pytest.ExceptionInfo) -> str:
    """Say which rule is broken, and where that showed."""
    ours = [
        each for each in error.traceback if ROOT in Path(each.path).parents and "/site-packages/" not in str(each.path)
    ]
    last = (ours or error.traceback)[-1]
    place = f"{os.path.relpath(last.path, ROOT)}:{last.lineno + 1}"
    if error.errisinstance(NotImplementedError):
        return f"{error.value} is still empty: see {place}"
    if _is_timeout(error):
        return f"The code doesn't return, so the other tests weren't run. It was interrupted at {place}"
    subject = item.cls.__name__.removeprefix("Test").lower() + " " if item.cls else ""
    lines = [f"This doesn't hold: {subject}{item.originalname.removeprefix('test_').replace('_', ' ')}"]
    if case := getattr(item, "callspec", None):
        lines.append(_indented("with " + ", ".join(f"{name}={value!r}" for name, value in case.params.items())))
    if rule := inspect.getdoc(item.function):
        lines.append(_indented(rule.strip()))
    lines += [f"At {place}:", _indented(str(last.statement.deindent())), _indented(error.exconly(tryshort=True))]
    return "\n".join([*lines, f"To see more: bin/test {shlex.quote(item.nodeid)}"])


def grade(number: int) -> bool:
    """Print the score of a part, and return whether it is full."""
    part, score = PARTS[number], Score()
    limit = () if number == _REAL_SERVERS else (f"--timeout={_SECONDS_MAX}",)
    with redirect_stdout(io.StringIO()) as output:
        pytest.main(
            ["-m", f"assignment(part={number})", "-p", "no:cacheprovider", *limit, *part.paths], plugins=[score]
        )
    result = f"{score.passed} of {score.tests} tests pass" if score.tests else "no test can run"
    sys.stdout.write(f"Part {number}, {part.title}: {result}\n")
    sys.stdout.flush()
    if score.tests and not score.failures:
        return True
    sys.stdout.write(textwrap.indent(next(iter(score.failures.values()), output.getvalue()), "  ") + "\n")
    return False


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="bin/grade", description="Score the assignment that bin/assignment has written."
    )
    parser.add_argument("parts", nargs="*", type=int, metavar="PART", help=f"from 1 to {len(PARTS)}; by default all")
    parser.add_argument("--version", action="version", version=f"quintet {full_version()}")
    numbers = parser.parse_args().parts or [*PARTS]
    if not PARTS.keys() >= {*numbers}:
        parser.error(f"the parts are 1 to {len(PARTS)}")
    os.chdir(ROOT)
    is_done = all([grade(number) for number in numbers if number != _REAL_SERVERS])  # noqa: C419 - grade all of them
    if _REAL_SERVERS in numbers:
        # Servers with an unfinished Raft would only time out, and show nothing.
        if is_done and all(grade(number) for number in PARTS if number not in numbers):
            return not grade(_REAL_SERVERS)
        sys.stdout.write(f"Part {_REAL_SERVERS}, {PARTS[_REAL_SERVERS].title}: finish the other parts first\n")
        return 1
    return not is_done


if __name__ == "__main__":
    sys.exit(int(main()))
