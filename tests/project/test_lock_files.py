"""Every lock file works with the oldest supported Python, and with any package index."""

import shutil
import subprocess
import sys
import tomllib

import pytest

from tests.runner import ROOT

LOCKS = sorted([*ROOT.glob("requirements*.lock"), *ROOT.glob("tools/*/requirements.lock")])
every_lock = pytest.mark.parametrize("lock", [str(path.relative_to(ROOT)) for path in LOCKS])


@every_lock
def test_a_lock_names_no_package_index(lock: str) -> None:
    assert "://" not in (ROOT / lock).read_text()


@every_lock
@pytest.mark.full
@pytest.mark.skipif(not shutil.which("uv"), reason="uv isn't installed")
def test_the_locked_versions_support_the_oldest_python(lock: str) -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    oldest = project["requires-python"].removeprefix(">=") + ".0"
    command = ["uv", "pip", "compile", "--python", sys.executable, "--python-version", oldest, "--no-annotate", lock]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    # An older Python may need additional packages, such as backports.
    needed = {word for word in done.stdout.split() if "==" in word}
    assert needed <= set((ROOT / lock).read_text().split()), "run bin/lock"
