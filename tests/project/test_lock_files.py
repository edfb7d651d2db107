"""Every lock file works with the oldest and the newest supported Python, and with any package index."""

import re
import shutil
import subprocess
import sys
import tomllib

import pytest

from tests.runner import ROOT

LOCKS = sorted([*ROOT.glob("requirements*.lock"), *ROOT.glob("tools/*/requirements.lock")])
PYTHONS = re.findall(r"Python :: (3\.\d+)", (ROOT / "pyproject.toml").read_text())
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


@every_lock
@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("uv"), reason="uv isn't installed")
@pytest.mark.parametrize("python", [PYTHONS[0], PYTHONS[-1]])
@pytest.mark.parametrize("platform", ["x86_64-manylinux_2_28", "aarch64-apple-darwin"])
def test_installing_needs_no_compiler(lock: str, python: str, platform: str) -> None:
    target = ["--python-version", python, "--python-platform", platform]
    command = ["uv", "pip", "compile", "--python", sys.executable, *target, "--only-binary", ":all:", lock]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("script", ["bin/_bootstrap", "bin/_make_environment.py"])
def test_the_scripts_look_for_every_supported_python(script: str) -> None:
    assert set(re.findall(r"python(3\.\d+)", (ROOT / script).read_text())) == set(PYTHONS)
