"""Download programs, interpreters and packages once, into a cache that all checkouts share."""

import fcntl
import hashlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

import pytest
from packaging.requirements import Requirement

ROOT: Final = Path(__file__).resolve().parents[2]
CACHE: Final = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "quintet-tests")


def require(*programs: str) -> None:
    """Skip the test unless these programs are installed."""
    missing = [f"{program} isn't installed" for program in programs if not shutil.which(program)]
    if missing:
        pytest.skip(", ".join(missing))


def check(*command: str | Path) -> None:
    """Run a command, and show its output if it fails."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def cached(name: str, build: Callable[[Path], None]) -> Path:
    """Return a folder of the cache. Call ``build`` to create it, unless an earlier call has finished."""
    CACHE.mkdir(parents=True, exist_ok=True)
    folder = CACHE / name
    finished = folder / ".finished"
    with (CACHE / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not finished.exists():
            shutil.rmtree(folder, ignore_errors=True)
            build(folder)
            finished.touch()
    return folder


def locked(lock_file: str, markers: Mapping[str, str]) -> dict[str, str]:
    """Return a lock file's pins by package name, for a platform with these values of the environment markers."""
    lines = re.findall(r"(?m)^\w[^\\\n]*", (ROOT / lock_file).read_text())
    return {
        each.name: f"{each.name}{each.specifier}"
        for each in map(Requirement, lines)
        if each.marker is None or each.marker.evaluate(dict(markers))
    }


def packages(pins: Mapping[str, str], python_version: str, *platforms: str) -> Path:
    """Return a folder in which the wheels for another platform are installed."""
    options = ["--no-compile", "--no-deps", "--only-binary=:all:", f"--python-version={python_version}"]
    options += [f"--platform={each}" for each in platforms]
    options += sorted(pins.values())
    digest = hashlib.sha256(" ".join(options).encode()).hexdigest()

    def install(folder: Path) -> None:
        check(sys.executable, "-m", "pip", "install", "--target", folder, *options)

    return cached(f"packages-{platforms[0]}-{digest[:12]}", install)
