"""Checkouts in which the scripts of ``bin/`` run without a package index."""

import shutil
import site
import venv
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LOCKS = {"runtime": "requirements.lock", "dev": "requirements-dev.lock"}


def small_checkout(root: Path) -> Path:
    """Make a checkout that has the real scripts and code, and requires no packages."""
    shutil.copytree(ROOT / "bin", root / "bin", ignore=shutil.ignore_patterns("__pycache__"))
    for package in ("fileserver", "raftnode", "statemachine"):
        (root / package).symlink_to(ROOT / package)
    for name in LOCKS.values():
        (root / name).write_text("# nothing\n")
    return root


def add_environment(root: Path, name: str = ".venv") -> Path:
    """Add a complete environment as 0.5.0 left it. It borrows the packages with which the tests run."""
    environment = root / name
    venv.create(environment, symlinks=True)
    (packages,) = environment.glob("lib/python3*/site-packages")
    (packages / "quintet-checkout.pth").write_text("\n".join([str(root), str(ROOT), *site.getsitepackages()]))
    (environment / "quintet-place").write_text(f"{root}\n{(environment / 'bin/python').resolve()}\n")
    for kind, lock in LOCKS.items():
        shutil.copy(root / lock, environment / f"quintet-{kind}.lock")
    return environment
