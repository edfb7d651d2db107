"""The first level: gaps in our own Raft."""

import subprocess
import sys

import pytest

from tests.course import assignment, gaps, rules
from tests.course.gaps import GAPS
from tests.course.parts import FILES, PARTS, ROOT, WRITTEN
from tests.project.course.copies import changed, failures, grade, put, replaced

pytestmark = pytest.mark.slow

PROGRESS = "statemachine/roles/leader/progress.py"
# fmt: off
MISTAKES = [
    (rules.EXPIRY, 1, gaps.TABLE, "(clock_us + 1,)", "(clock_us,)"),
    (rules.VERSIONS, 1, gaps.HANDLERS, "file is not None or version != 0", "version != 0"),
    (rules.APPENDING, 1, gaps.HANDLERS, "attributes = file.attributes if file else ()", "attributes = ()"),
    (rules.MAJORITY, 2, "statemachine/interface/configuration.py", "(servers)) > len", "(servers)) >= len"),
    (rules.UP_TO_DATE, 2, gaps.ROLE, ") >= (log.last_term", ") > (log.last_term"),
    (rules.TIMER, 2, gaps.ROLE, "            raft.election_timer.draw(raft.now_us)\n", ""),
    (rules.PRE_VOTE, 2, "statemachine/raft.py", " and not self._keeps_term(message)", ""),
    (rules.CONFLICTS, 3, gaps.FOLLOWER, "log.count_matching(first_index, term, len(entries))", "0"),
    (rules.CONSISTENCY, 3, gaps.FOLLOWER, "index) != message.prev_log_term:", "index) is None:"),
    (rules.MATCH_INDEX, 3, PROGRESS, "        if index <= self.match_index:\n            return False\n", ""),
    (rules.OWN_TERM, 4, gaps.LEADER, " or raft.log.term_at(index) != raft.current_term", ""),
    (rules.PERSISTENCE, 4, gaps.LEADER, "= raft.disk.persisted_index", "= raft.log.last_index"),
    (rules.COMMIT, 4, gaps.LEADER, "matches = {server: progress.match_index",
     "matches = {server: progress.next_index - 1"),
    (rules.FOLLOWER_COMMIT, 4, gaps.FOLLOWER, "known_commit_index, self.verified_index)",
     "known_commit_index, raft.log.last_index)"),
    (rules.INSTALL_SNAPSHOT, 5, gaps.SNAPSHOTS, "raft.log.term_at(index) == term", "index <= raft.log.last_index"),
    (rules.INSTALL_SNAPSHOT, 5, gaps.SNAPSHOTS, "offset == incoming.offset", "offset >= incoming.offset"),
]
# fmt: on


@pytest.fixture(scope="module")
def solved(tmp_path_factory):
    directory = tmp_path_factory.mktemp("level-1") / "copy"
    assignment.write(directory, solved=max(WRITTEN))
    return directory


@pytest.mark.quick
def test_every_gap_and_every_mistake_still_fits_the_source():
    for gap in GAPS:
        assert assignment.lines_of(gap, (ROOT / gap.file).read_text())
    for _, _, file, right, _ in MISTAKES:
        assert right in (ROOT / file).read_text()


def test_the_copy_is_small_and_has_no_solution(tmp_path):
    assignment.write(copy := tmp_path / "copy")
    files = [path for path in copy.rglob("*") if path.is_file()]
    texts = {path: b"".join(path.read_bytes().split()) for path in files}
    for gap in GAPS:
        source = (ROOT / gap.file).read_text()
        lines = assignment.lines_of(gap, source)
        solution = "".join("".join(source.splitlines()[lines.start : lines.stop]).split()).encode()
        assert not [path for path, text in texts.items() if solution in text], gap.function
    assert {gap.file for gap in GAPS} == {*FILES[1]}
    assert {path.name for path in copy.glob(".*")} == {".gitattributes", ".gitignore"}
    assert [path.name for path in copy.glob("*.lock")] == ["requirements.lock"]
    assert not [path for path in files if "solutions" in path.parts]


@pytest.mark.timeout(300)
def test_each_part_fails_until_it_is_filled_in(solved):
    for done in (0, *WRITTEN):
        for name in FILES[1]:
            put(solved / name, (ROOT / name).read_text())
        assignment.cut_gaps(solved, [gap for gap in GAPS if gap.part > done])
        if not done:
            output = grade(solved, 1, 6).stdout
            assert "deadline_after is still empty: see fileserver/model/files.py:" in output
            assert "five real servers: finish the other parts first" in output
        else:
            parts = {done, done + 1} & {*WRITTEN}
            assert failures(solved, *parts).keys() == parts - {done}


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "parts", [(2, 3), *(pytest.param((part,), marks=pytest.mark.evidence) for part in (4, 5, 7, 8))]
)
def test_going_back_by_one_and_asking_in_another_order_pass(solved, parts):
    by_one = changed(
        (ROOT / gaps.REPLICATION).read_text(),
        "        if refused_index <=",
        "        agreeing = refused_index - 1\n        if refused_index <=",
    )
    backwards = changed(
        (ROOT / gaps.CANDIDATE).read_text(), "- {raft.server_id}):", "- {raft.server_id}, reverse=True):"
    )
    with replaced(solved / gaps.REPLICATION, by_one), replaced(solved / gaps.CANDIDATE, backwards):
        assert failures(solved, *parts) == {}


@pytest.mark.evidence
@pytest.mark.parametrize(("rule", "part", "file", "old", "new"), MISTAKES, ids=[each[0].name for each in MISTAKES])
def test_a_mistake_fails_with_its_rule(solved, rule, part, file, old, new):
    with replaced(solved / file, changed((ROOT / file).read_text(), old, new)):
        messages = failures(solved, part)[part].values()
    assert any(f'Rule "{rule.name}"' in message for message in messages), messages


def test_the_points_add_up_as_the_page_for_teachers_says():
    page = (ROOT / "docs/course/teaching.md").read_text().splitlines()
    for number, part in PARTS.items():
        (row,) = (line for line in page if line.startswith(f"| {number}, {part.title} |"))
        assert row.endswith(f"| {part.points} |")
    assert sum(part.points for part in PARTS.values()) == 100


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
