"""The tests of errors pass although every reason has another sentence, so nothing decides by one."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.clusters import program_environment
from tests.support.rewording import reworded_checkout

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(280)]

STAGE_1 = "tests/stage1_fileserver"
TESTS_OF_ERRORS = {
    "client": (f"{STAGE_1}/client", "client full_servers retries rewording transaction_files"),
    "undo": (f"{STAGE_1}/client", "undo"),
    "gateway": (f"{STAGE_1}/gateway", "lock_refusals"),
    "http": (f"{STAGE_1}/gateway/rest", "codes_in_problems expiry_and_counters managing_users moves server_trouble"),
    "past": (f"{STAGE_1}/gateway/rest", "undo versions"),
    "s3": (f"{STAGE_1}/gateway/s3/handlers", "object_lock versions"),
    "mount": (f"{STAGE_1}/mount", "locks reverts_and_restores"),
    "page": ("tests/stage4_cluster/browser", "losses permissions"),
}


@pytest.mark.parametrize(("folder", "subjects"), TESTS_OF_ERRORS.values(), ids=TESTS_OF_ERRORS)
def test_no_sentence_matters(tmp_path: Path, folder: str, subjects: str) -> None:
    root = reworded_checkout(tmp_path)
    files = [f"{folder}/test_{subject}.py" for subject in subjects.split()]
    command = [sys.executable, "-m", "pytest", "--tier", "full", "-q", "--tb=short", *files]
    environment = {name: each for name, each in program_environment(root).items() if not name.startswith("PYTEST_")}
    done = subprocess.run(command, cwd=root, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
