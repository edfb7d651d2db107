"""Which tests ``bin/test`` and plain pytest run, tried in a small checkout with our settings."""

import os
import re
import shutil
import subprocess
import sys
from collections import Counter

import pytest

from tests import tiers
from tests.runner import PRODUCT_TEST, ROOT, evidence_steps, parse, steps_for, thorough_steps
from tests.support import forks

pytestmark = [pytest.mark.full, pytest.mark.spread]

FILES = {
    "stage1_fileserver/test_new.py": """
def test_unmarked(): pass
@pytest.mark.core
def test_assigned(): pass
@pytest.mark.parametrize("size", [pytest.param(1, marks=pytest.mark.slow)])
@pytest.mark.core
def test_slow_case(size): pass
""",
    "stage1_fileserver/test_measured.py": """
pytestmark = [
    pytest.mark.covered,
    pytest.mark.full,
]
def test_marked_file(): pass
""",
    "stage4_cluster/conftest.py": "pytestmark = pytest.mark.full",
    "stage4_cluster/deeper/test_mixed.py": """
def test_marked_folder(): pass
@pytest.mark.quick
def test_chosen(): pass
""",
    "stage4_cluster/test_promised.py": "@pytest.mark.in_every_sample\ndef test_promise(): pass",
    "stage5_evidence/conftest.py": "pytestmark = pytest.mark.evidence",
    "stage5_evidence/test_long.py": f"""
@pytest.mark.parametrize("number", range({tiers.SAMPLES}))
def test_long(number): pass
@pytest.mark.full
def test_short(): pass
@pytest.mark.computing
@pytest.mark.parametrize("number", range({tiers.SAMPLES}))
def test_computing(number): pass
@pytest.mark.alone
def test_alone(): pass
@pytest.mark.in_every_sample
def test_always(): pass
""",
    "platforms/conftest.py": "pytestmark = [pytest.mark.evidence, pytest.mark.platforms]",
    "platforms/test_other.py": "def test_platform(): pass",
    "project/test_last.py": "def test_project(): pass",
}
QUICK = ["unmarked", "assigned", "chosen", "project"]
FULL = [*QUICK, "marked_file", "marked_folder", "promise", "short"]
EVIDENCE = [f"{name}[{number}]" for name in ("long", "computing") for number in range(tiers.SAMPLES)]
ALL = [*FULL, "slow_case[1]", *EVIDENCE, "alone", "always", "platform"]


@pytest.fixture
def run(tmp_path):
    for name, text in FILES.items():
        (tmp_path / "tests" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "tests" / name).write_text(f"import pytest\n{text}\n")
    for name in ("tests/tiers.py", "tests/stages.py", "tests/skips.py"):
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "pyproject.toml").write_text((ROOT / "pyproject.toml").read_text().replace("trio_mode = true", ""))

    def run(*arguments, status=0, place="."):
        # Loading all plugins would take most of the time.
        plugins = ["-pxdist", "-ptimeout"]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
        environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
        command = [sys.executable, "-m", "pytest", *plugins, *arguments]
        done = subprocess.run(
            command, cwd=tmp_path / place, env=environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout

    return run


def chosen(run, *arguments, **options):
    return re.findall(r"::test_(\S+)", run("--collect-only", "-q", *arguments, **options))


def chosen_by(run, steps):
    commands = [step.command for step in steps if step.command[0] == "pytest"]
    selections = [[word for word in command[1:] if not word.startswith("--cov")] for command in commands]
    return [name for selection in selections for name in chosen(run, *selection)]


def steps_of_ci():
    commands = re.findall(r"(?m)^bin/test (.*) \|\| status=1$", (ROOT / ".ci/run").read_text())
    return [step for command in commands for step in steps_for(*parse(command.split()))]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ([], QUICK),
        (["tests/"], QUICK),
        (["--lf"], QUICK),
        (["-k", "not chosen"], {*FULL} - {"chosen"}),
        (["-m", "not slow"], FULL),
        (["-m", "core and not slow"], ["assigned"]),
        (["-m", "quick"], ["unmarked", "chosen", "project"]),
        (["--tier=core"], ["assigned"]),
        (["--tier=full"], FULL),
        (["tests/stage4_cluster/deeper/test_mixed.py"], ["marked_folder", "chosen"]),
        (["tests/stage4_cluster", "--tier=quick"], ["chosen"]),
        (["-k", "marked_folder"], ["marked_folder"]),
        (["-m", "slow"], ["slow_case[1]"]),
    ],
)
def test_the_nearest_marker_decides(run, arguments, expected):
    assert sorted(chosen(run, *arguments)) == sorted(expected)


def test_a_failure_of_any_tier_is_repeated(run, tmp_path):
    (tmp_path / "tests/stage4_cluster/test_broken.py").write_text("def test_broken(): assert False")
    run("tests/stage4_cluster", status=1)
    assert chosen(run, "--lf") == ["broken"]


@pytest.mark.parametrize("marker", ["quick", "alone"])
def test_a_marker_that_the_text_does_not_show_is_refused(run, tmp_path, marker):
    text = f"import pytest\n@getattr(pytest.mark, '{marker}')\ndef test_hidden(): pass"
    (tmp_path / "tests/stage4_cluster/test_hidden.py").write_text(text)
    run("--collect-only", "--tier=all", "-m", "not alone", status=pytest.ExitCode.USAGE_ERROR)


def test_a_run_for_a_rare_marker_imports_only_the_files_that_have_it(run, tmp_path):
    (tmp_path / "tests/project/test_broken.py").write_text("raise ImportError")
    (tmp_path / "tests/stage4_cluster/deeper/conftest.py").write_text("import pytest\npytestmark = pytest.mark.alone")
    assert chosen(run, "--tier=all", "-m", "alone") == ["marked_folder", "chosen", "alone"]


@pytest.mark.parametrize(
    ("folder", "expression"),
    [("project", "evidence and not (alone)"), ("stage5_evidence", "not (covered or evidence)")],
)
def test_a_step_does_not_import_the_files_of_other_steps(run, tmp_path, folder, expression):
    (tmp_path / "tests" / folder / "test_broken.py").write_text("raise ImportError")
    assert chosen(run, "--tier=all", "-m", expression)


def test_pytest_in_a_folder_runs_all_of_that_folder(run):
    assert chosen(run, place="tests/stage4_cluster") == ["marked_folder", "chosen", "promise"]


def test_all_runs_every_test_once(run):
    assert sorted(chosen_by(run, steps_for(*parse(["all"])))) == sorted(ALL)


@pytest.mark.slow
def test_consecutive_samples_have_all_of_the_evidence(run):
    sampled = [name for number in range(tiers.SAMPLES) for name in chosen_by(run, evidence_steps(1, [], number))]
    assert sorted(sampled) == sorted(EVIDENCE + ["short", "alone", "always"] * tiers.SAMPLES)


@pytest.mark.slow
def test_each_sample_has_the_covered_tests_and_one_of_them_has_a_slow_test(run):
    sampled = Counter(name for number in range(tiers.SAMPLES) for name in chosen_by(run, thorough_steps(1, [], number)))
    in_each = [*QUICK, "marked_file", "marked_folder", "promise"]
    assert sampled == dict.fromkeys(in_each, tiers.SAMPLES) | {"slow_case[1]": 1}


@pytest.mark.parametrize("commit", [0, 1])
def test_ci_runs_each_test_of_the_full_tier_once_for_every_commit(run, monkeypatch, commit):
    monkeypatch.setattr("tests.runner.number_of_commit", lambda: commit)
    # The small checkout lacks the files that some steps name.
    by_marker = [step for step in steps_of_ci() if not any(word.startswith("tests/") for word in step.command)]
    assert sorted(name for name in chosen_by(run, by_marker) if name in FULL) == sorted(FULL)


def test_ci_runs_each_situation_of_the_product_once(run, tmp_path):
    (tmp_path / PRODUCT_TEST).parent.mkdir()
    text = "import pytest\ndef test_usual_situation(): pass\n@pytest.mark.full\ndef test_rare_situation(): pass"
    (tmp_path / PRODUCT_TEST).write_text(text)
    steps = [step for step in steps_of_ci() if "macOS" not in step.title]
    assert [name for name in chosen_by(run, steps) if "situation" in name] == ["usual_situation", "rare_situation"]


def test_a_seed_stands_for_one_order(run):
    one, same, other = (chosen(run, "--tier=all", f"--shuffle={seed}") for seed in (1, 1, 2))
    assert one == same != other
    assert sorted(one) == sorted(ALL)


def test_a_run_names_its_stages_and_says_what_else_there_is(run, tmp_path):
    (tmp_path / "tests/project/test_broken.py").write_text("def test_broken(): assert False")
    progress, _, summary = run("-n0", status=1).partition(" stages ")
    assert re.findall(r"(?m)^(stage \d|the checkout)", progress) == ["stage 1", "stage 4", "the checkout"]
    assert re.search(r"stage 1.* \d+ s  passed: 2\nstage 4.* passed: 1\nthe checkout.* failed: 1, passed: 1\n", summary)
    assert "bin/test full" in summary


SKIPPING = """
import pytest
def test_mount(): pytest.skip("needs to mount: fusermount3 isn't installed: install the package fuse3")
@pytest.mark.skipif(True, reason="rclone isn't installed, fusermount3 isn't installed")
def test_both(): pass
def test_owner(): pytest.skip("needs root")
"""


@pytest.mark.parametrize("workers", ["-n0", "-n2"])
def test_a_missing_program_is_reported_once_with_its_package(run, tmp_path, workers):
    (tmp_path / "tests/project/test_skipping.py").write_text(SKIPPING)
    output = run(workers)
    assert output.count("fusermount3") == 1
    assert "2 skipped: fusermount3 isn't installed; on Debian: apt install fuse3\n" in output
    assert "1 skipped: rclone isn't installed; on Debian: apt install rclone\n" in output
    assert "1 skipped: needs root\n" in output


def test_plain_pytest_runs_in_parallel(run):
    assert f"{tiers.WORKERS} workers [{len(QUICK)} items]" in run()


@pytest.mark.parametrize(("marker", "workers"), [("quick", 1), ("spread", 2)])
def test_the_tests_of_a_file_share_a_worker_unless_it_is_spread(run, tmp_path, marker, workers):
    text = f"""import pytest
pytestmark = pytest.mark.{marker}
@pytest.mark.parametrize("number", range(8))
def test_many(number): pass
"""
    (tmp_path / "tests/project/test_many.py").write_text(text)
    used = re.findall(r"\[(gw\d)\].* PASSED", run("-n2", "-v", "tests/project/test_many.py"))
    assert len(used) == 8
    assert len({*used}) == workers


def test_a_file_that_is_spread_cannot_share_a_fixture(run, tmp_path):
    text = """import pytest
pytestmark = pytest.mark.spread
@pytest.fixture(scope="module")
def cluster(): pass
def test_sharing(cluster): pass
"""
    (tmp_path / "tests/project/test_sharing.py").write_text(text)
    assert "share cluster: remove the marker spread" in run("tests/project/test_sharing.py", status=1)


@pytest.mark.parametrize(("switch", "is_forked"), [("", True), ("1", False)])
@pytest.mark.linux("subreapers")
def test_one_switch_turns_forking_off(tmp_path, switch, is_forked):
    (tmp_path / "probe.py").write_text("import sys; print('fileserver.cli.fs' in sys.modules)")
    starter = (
        "import os, subprocess, sys; from tests.support import forks; forks.install();"
        f"subprocess.run([sys.executable, '-m', 'probe'], cwd={str(tmp_path)!r}, env=os.environ | forks.FORKED)"
    )
    output = subprocess.check_output([sys.executable, "-c", starter], cwd=ROOT, env=os.environ | {forks.SWITCH: switch})
    assert output.strip() == str(is_forked).encode()
