"""``bin/assignment`` and ``bin/grade``."""

import re
import subprocess
import sys

import pytest

from tests.course import assignment
from tests.course.gaps import GAPS
from tests.course.parts import PARTS
from tests.support.clusters import program_environment

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def copy(tmp_path_factory):
    directory = tmp_path_factory.mktemp("assignment") / "copy"
    assignment.write(directory)
    return directory


def grade(copy, *parts):
    command = [sys.executable, "-m", "tests.course.grade", *map(str, parts)]
    done = subprocess.run(command, cwd=copy, env=program_environment(copy), capture_output=True, text=True, check=False)
    scores = re.findall(r"(?m)^Part (\d), .*: (\d+) of (\d+) tests pass$", done.stdout)
    return done, {int(part): (int(passed), int(tests)) for part, passed, tests in scores}


def test_the_copy_has_no_solution(copy):
    files = [path for path in copy.rglob("*") if path.suffix in {".py", ".md"} or path.parent.name == "bin"]
    texts = {path: "".join(path.read_text().split()) for path in files if path.is_file()}
    for gap in GAPS:
        source = (assignment.ROOT / gap.file).read_text()
        lines = assignment.lines_of(gap, source)
        solution = "".join("".join(source.splitlines()[lines.start : lines.stop]).split())
        assert not [path for path, text in texts.items() if solution in text], gap.function
    assert not [*copy.glob(".*")]


@pytest.mark.timeout(300)
def test_each_part_fails_until_it_is_filled_in(copy):
    done, scores = grade(copy, 1, max(PARTS))
    assert (done.returncode, scores[1][0] < scores[1][1]) == (1, True)
    assert "deadline_after is still empty: see fileserver/model/files.py:" in done.stdout
    assert "five real servers: finish the other parts first" in done.stdout
    *solvable, real_servers = PARTS
    for solved in solvable:
        assignment.cut_gaps(copy, solved)
        done, scores = grade(copy, *{solved, solved + 1} - {real_servers})
        assert scores[solved][0] == scores[solved][1] > 0, done.stdout
        assert [passed < tests for passed, tests in scores.values()][1:] in ([True], [])
        assert done.returncode == (solved != solvable[-1])
    # The last part runs tests of this suite on the same code.
    assert all((copy / gap.file).read_text() == (assignment.ROOT / gap.file).read_text() for gap in GAPS)
    assert all(f"assignment(part={real_servers})" in (copy / path).read_text() for path in PARTS[real_servers].paths)


def test_a_used_directory_is_refused(tmp_path):
    (tmp_path / "work").touch()
    command = [sys.executable, "-m", assignment.__name__, tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, "isn't empty" in done.stderr, [*tmp_path.iterdir()]) == (2, True, [tmp_path / "work"])


def test_nothing_beside_the_copy_is_changed(tmp_path):
    (tmp_path / ".copy.draft").mkdir()
    (tmp_path / ".copy.draft/notes").touch()
    assignment.write(tmp_path / "copy")
    assert {path.name for path in tmp_path.iterdir()} == {".copy.draft", "copy"}
    assert (tmp_path / ".copy.draft/notes").exists()
