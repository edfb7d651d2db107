"""The commands on the course's pages work, and what the pages say about transcripts is true."""

import json
import re
import shutil
import subprocess
from contextlib import ExitStack

import pytest

from tests.course import assignment, gaps
from tests.course.parts import HANDOUT, ROOT, SERVER, WRITTEN
from tests.course.picture import PICTURE, draw_election
from tests.project.course.copies import SOLUTIONS, changed, copy_of, replaced
from tests.support.checkouts import LOCKS, add_environment
from tests.support.ports import reserve

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

TEACHING = ROOT / "docs/course/teaching.md"


def commands_in(page):
    blocks = "".join(re.findall(r"(?s)```sh\n(.*?)```", page.read_text()))
    return blocks.replace("\\\n", "").splitlines()


def install(root):
    """Give a checkout or a copy the packages of the tests, and only its own code."""
    missing = [root / name for name in LOCKS.values() if not (root / name).exists()]
    for path in missing:
        path.touch()
    (paths,) = add_environment(root).glob("lib/*/site-packages/*.pth")
    paths.write_text(paths.read_text().removeprefix(f"{ROOT}\n"))
    for path in missing:
        path.unlink()
    return root


def run(command, root, status=0):
    done = subprocess.run(command, shell=True, cwd=root, capture_output=True, text=True, check=False)
    assert done.returncode == status, f"{command}\n{done.stdout}{done.stderr}"
    return done.stdout


@pytest.fixture
def checkout(tmp_path):
    root = tmp_path / "checkout"
    for name in ("bin", "fileserver", "lab", "raftnode", "statemachine", "tests", "tools"):
        copy_of(ROOT / name, root / name)
    for name in (".gitattributes", "LICENSE", "pyproject.toml", *LOCKS.values()):
        shutil.copy(ROOT / name, root)
    return install(root)


def shows_an_election(image):
    return all(words in image for words in ("may I have your vote", "vote for me", "leading: term", "append 1 of"))


def test_the_first_command_draws_an_election_like_the_picture():
    assert shows_an_election(draw_election())
    assert shows_an_election(PICTURE.read_text())


@pytest.mark.evidence
def test_the_election_needs_no_lucky_seed():
    assert [seed for seed in range(2, 8) if not shows_an_election(draw_election("--seed", str(seed)))] == []


@pytest.mark.evidence
def test_the_commands_of_the_course(checkout):
    page, role = ROOT / "docs/raft.md", checkout / gaps.ROLE
    draw, kill, rewrite, broken, *assignments = commands_in(page)
    run(draw, checkout)
    assert shows_an_election((checkout / "election.html").read_text())
    assert run(kill, checkout).count("LEADS") > 1
    transcript = checkout / "tests/stage2_statemachine/transcripts/election.txt"
    transcript.write_text(changed(transcript.read_text(), "> servers 3", "> servers 5"))
    run(rewrite, checkout)
    assert "-> 5  RequestVote" in transcript.read_text()
    with replaced(
        role, changed(role.read_text(), "return (message.last_log_term,", "return True or (message.last_log_term,")
    ):
        output = run(broken, checkout, status=1)
    assert 'Rule "up-to-date log"' in output
    assert re.search(r"```text\n(.*)", page.read_text())[1] in output
    for command in assignments:
        assert HANDOUT in run(command, checkout)


@pytest.mark.evidence
def test_the_commands_for_teachers(checkout, tmp_path):
    hand_out, grade = commands_in(TEACHING)
    run(hand_out, checkout)
    student = copy_of(tmp_path / "handout", tmp_path / "student")
    (student / SERVER).write_text(SOLUTIONS["literal"])
    for name in (gaps.FILES, gaps.HANDLERS, gaps.TABLE):
        shutil.copy(ROOT / name, student / name)
    run(grade, install(tmp_path / "handout"))
    assert json.loads((tmp_path / "handout/result.json").read_text())["points"] == 100


@pytest.mark.parametrize("level", [1, 2])
@pytest.mark.evidence
def test_the_commands_in_a_copy(tmp_path, monkeypatch, level):
    assignment.write(copy := tmp_path / "copy", solved=max(WRITTEN) if level == 1 else 1, level=level)
    if level == 2:
        (copy / SERVER).write_text(SOLUTIONS["eager"])
    install(copy)
    with ExitStack() as stack:
        for command in (*commands_in(copy / "README.md"), *commands_in(copy / HANDOUT)):
            if command == "bin/start_cluster":
                start_cluster(stack, copy, monkeypatch)
            else:
                run(command, copy)
    if level == 1:
        assert "only a full checkout" in run("bin/simulate --bugs 2>&1", copy, status=2)


def start_cluster(stack, copy, monkeypatch):
    stack.callback((ports := reserve()).release)
    monkeypatch.setenv("QUINTET_SERVERS", f"127.0.0.1:{ports.first}")
    command = ["bin/start_cluster", "--port", str(ports.first)]
    process = stack.enter_context(subprocess.Popen(command, cwd=copy, stdout=subprocess.PIPE, text=True))
    stack.callback(process.communicate)
    stack.callback(process.terminate)
    assert any(line.startswith("cluster ready") for line in process.stdout)


def test_each_answer_names_moments_of_its_transcript():
    questions = re.split(r"(?m)^\d+\. \*\*", TEACHING.read_text())[1:]
    assert len(questions) == 10
    for question in questions:
        transcript = (TEACHING.parent / re.search(r"\]\((.*?\.txt)\)", question)[1]).read_text()
        moments = re.findall(r"\b(?:at|from)\s+(\d{3,})", question)
        assert moments
        assert {*moments} <= {*re.findall(r"(?m)^ +(\d+) ", transcript)}, question
