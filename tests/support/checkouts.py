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
    for package in ("fileserver", "lab", "raftnode", "statemachine"):
        (root / package).symlink_to(ROOT / package)
    for name in LOCKS.values():
        (root / name).write_text("# nothing\n")
    return root


def add_environment(root: Path, name: str = ".venv") -> Path:
    """Add a complete environment. It imports the same code and packages as the tests."""
    environment = root / name
    venv.create(environment, symlinks=True)
    (packages,) = environment.glob("lib/python3*/site-packages")
    (packages / "quintet-checkout.pth").write_text("\n".join([str(ROOT), str(root), *site.getsitepackages()]))
    (environment / "quintet-made").touch()
    (environment / "quintet-place").write_text(f"{root}\n{(environment / 'bin/python').resolve()}\n")
    for kind, lock in LOCKS.items():
        shutil.copy(root / lock, environment / f"quintet-{kind}.lock")
    return environment


def in_ready_checkout(command: str, root: Path) -> str:
    """Let a shell command that runs a script of this checkout run the same script in a new, small one.

    If another tool runs the tests, this checkout has no environment of its own yet, and the script would install one.
    """
    add_environment(small_checkout(root))
    return command.replace(f"{ROOT}/bin/", f"{root}/bin/", 1)
