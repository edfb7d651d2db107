"""Install this checkout with the locked versions of its dependencies, and put its programs on PATH.

Run it again to upgrade. Each release gets an environment of its own in PREFIX/releases, so running servers and mounts
keep their code until they are restarted. A release is removed once it is neither in use nor one of the last two.
"""

from __future__ import annotations

import argparse
import fcntl
import os
import re
import shutil
import subprocess
import sys
import tomllib
from contextlib import suppress
from hashlib import blake2b
from itertools import chain
from pathlib import Path

from bin._make_environment import (
    LOCK_FILES,
    ROOT,
    BootstrapError,
    Python,
    choose,
    known_problem,
    others,
    started,
    stoppable,
    tell,
    this_python,
)
from fileserver import __version__
from fileserver.build import build_id, full_version

COMPLETE = "complete"
"""The file with a release's version. It is written last, so that the next run replaces an interrupted release."""
LAB_PROGRAMS = ("quintet-bench", "quintet-simulate", "quintet-torture")
"""Releases up to 0.12.0 installed these too."""
is_release_name = re.compile(r"\d+\.\d+\.\d+[\w.]*-[0-9a-f]{12}").fullmatch
"""Recognises what `name_of_release` returns. Other programs use directories called ``releases`` too."""


def main() -> int:
    """Install or upgrade, and return the exit status."""
    parser = argparse.ArgumentParser(
        "bin/install", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--prefix", type=directory, default="/opt/quintet", help="where to install (%(default)s)")
    parser.add_argument(
        "--bin", type=directory, default="/usr/local/bin", metavar="DIR", help="where to link to it (%(default)s)"
    )
    parser.add_argument("--version", action="version", version=f"quintet {full_version()}")
    options = parser.parse_args()
    os.umask(0o022)  # Services have users of their own, whatever root's umask is.
    try:
        with stoppable():
            install(options.prefix, options.bin)
    except PermissionError as error:
        tell(f"{error.filename}: {error.strerror}; run this with sudo, or name your own --prefix and --bin")
    except OSError as error:
        tell(f"{error.filename or options.prefix}: {error.strerror}")
    except BootstrapError as error:
        tell(str(error))
    else:
        return 0
    return 2


def directory(text: str) -> Path:
    """Return an absolute path. It mustn't be empty: an unset variable of a script would mean the current directory."""
    if not text:
        raise argparse.ArgumentTypeError("the path is empty")
    return Path(text).resolve()


def install(prefix: Path, on_path: Path) -> None:
    """Make the release unless it exists, and switch all programs to it at once."""
    if ROOT.is_relative_to(prefix / "releases") or prefix == ROOT:
        raise BootstrapError(f"the checkout is in the way in {prefix}; move it, or name another --prefix")
    current = prefix / "current"
    if os.path.lexists(current) and not (current.is_symlink() and is_release_name(current.readlink().name)):
        raise BootstrapError(f"{current} doesn't lead to a release of Quintet; move it away, or name another --prefix")
    python = choose_python()
    for each in (prefix / "releases", prefix / "bin", on_path):
        each.mkdir(parents=True, exist_ok=True)
        if not os.access(each, os.W_OK):
            raise PermissionError(0, "it isn't writable", each)
    with (prefix / "lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        release = prefix / "releases" / name_of_release(python)
        previous = current.resolve()
        is_new = not (release / COMPLETE).exists()
        if is_new:
            make(release, python)
        link(current, release)
        for name in tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]:
            link(prefix / "bin" / name, current / "bin" / name)
            if on_path != prefix / "bin":
                link(on_path / name, prefix / "bin" / name)
        remove_lab_links(prefix, on_path)
        update_jobs(release)
        version = (release / COMPLETE).read_text().strip()
        if previous == release and not is_new:
            print(f"{version} is already installed in {prefix}")
            report_outdated_units(release)
            return
        remove_unused(prefix / "releases", {release, previous})
    print(f"installed {version} in {prefix}, with quintet-fileserver and quintet-fs in {on_path}")
    if previous != current or (prefix / "pyvenv.cfg").exists():
        print("running servers and mounts keep their release until you restart them; see docs/upgrading.md")
    report_outdated_units(release)
    found = shutil.which("quintet-fs")
    if found is None:
        tell(f"{on_path} isn't in PATH; add it, or type the programs' full paths")
    elif not Path(found).samefile(on_path / "quintet-fs"):
        tell(f"{found} comes first in PATH; remove that installation")


def choose_python() -> Python:
    """Return a suitable Python, if possible one that all users can run."""
    first = this_python()
    python = choose(first, others())
    if not is_public(python):
        public = [each for each in chain([first], others()) if is_public(each) and each.is_suitable()]
        python = choose(public[0], public) if public else python
    if lack := python.lack():
        raise BootstrapError(lack)
    if not is_public(python) and os.geteuid() == 0:
        tell(f"services can't run {python.executable}; if you need one, install again with the system's Python")
    return python


def is_public(python: Python) -> bool:
    """Whether a service can run this Python. Its sandbox hides home directories."""
    path = Path(python.executable).resolve()
    return not path.is_relative_to("/home") and all(each.stat().st_mode & 0o001 for each in path.parents)


def name_of_release(python: Python) -> str:
    """Return a name that changes with the code, the dependencies and the Python."""
    digest = blake2b(f"{build_id()} {Path(python.executable).resolve()} {python.version}".encode(), digest_size=6)
    for path in (LOCK_FILES["runtime"], ROOT / "pyproject.toml", *sorted(ROOT.glob("deploy/systemd/*"))):
        digest.update(path.read_bytes())
    return f"{__version__}-{digest.hexdigest()}"


def make(release: Path, python: Python) -> None:
    """Make the environment of a release, or else leave nothing of it."""
    tell(f"installing into {release}, which takes about a minute ...")
    shutil.rmtree(release, ignore_errors=True)
    inside = str(release / "bin" / "python")
    pip = [inside, "-m", "pip"] if python.has_ensurepip else [python.executable, "-m", "pip", "--python", inside]
    pip += ["install", "--quiet", "--disable-pip-version-check", "--no-input", "--no-deps"]
    try:
        run(python.executable, "-m", "venv", *([] if python.has_ensurepip else ["--without-pip"]), str(release))
        run(*pip, "--require-hashes", "--requirement", str(LOCK_FILES["runtime"]))
        run(*pip, str(ROOT))
        version = run(str(release / "bin" / "quintet-fileserver"), "--version")
        # After a power cut, the link must not lead to empty files. BusyBox doesn't know -f as --file-system.
        run("sync", "-f", str(release))
        (release / COMPLETE).write_text(version)
    except BaseException:
        shutil.rmtree(release, ignore_errors=True)
        raise


def run(*command: str) -> str:
    """Run a command and return its output; if it fails, raise an error that says why."""
    with started([*command], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, cwd="/") as process:
        output, _ = process.communicate()
    if process.returncode != 0:
        problem = known_problem(output)
        if problem is None:
            sys.stderr.write(output)
            problem = f"`{' '.join(command[:4])} ...` ended with {process.returncode}"
        raise BootstrapError(f"nothing was installed: {problem}")
    return str(output)


def leads_to(path: Path, target: Path) -> bool:
    """Whether a path is a symbolic link to exactly this target, which needn't exist."""
    return path.is_symlink() and path.readlink() == target


def link(path: Path, target: Path) -> None:
    """Make or replace a symbolic link, so that the path exists at every instant."""
    if not leads_to(path, target):
        temporary = path.with_name(f".{path.name}.new")
        temporary.unlink(missing_ok=True)
        temporary.symlink_to(target)
        temporary.replace(path)


def remove_lab_links(prefix: Path, on_path: Path) -> None:
    """Remove the links that earlier releases created for the lab's programs, but nobody else's files of those names."""
    for name in LAB_PROGRAMS:
        in_prefix = prefix / "bin" / name
        for path, target in (on_path / name, in_prefix), (in_prefix, prefix / "current/bin" / name):
            if leads_to(path, target):
                path.unlink()


def update_jobs(release: Path) -> None:
    """Let the release rewrite the units of the jobs."""
    if os.geteuid() != 0 or not any(Path("/etc/systemd/system").glob("quintet-*.service")):
        return
    command = [str(release / "bin" / "python"), "-I", "-m", "fileserver.systemd.upgrading"]
    if subprocess.run(command, check=False).returncode != 0:
        raise BootstrapError(
            "the release is installed, but some jobs have their old units; correct that, and try again"
        )


def report_outdated_units(release: Path) -> None:
    """Name the services that still run another release. Restarting a mount breaks open files, so the user decides."""
    units = set()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            command = os.fsdecode((process / "cmdline").read_bytes())
            if command.startswith(f"{release.parent}/") and not command.startswith(f"{release}/"):
                groups = os.fsdecode((process / "cgroup").read_bytes())
                units.update(re.findall(r"(?m)/(quintet[^/\n]*\.service)$", groups))
    for unit in sorted(units):
        print(f"still on another release until you run: sudo systemctl restart {unit}")


def remove_unused(releases: Path, kept: set[Path]) -> None:
    """Remove the other releases, unless a process runs them. Its command line begins with the release's Python."""
    running = []
    for command_line in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            running.append(os.fsdecode(command_line.read_bytes()))
    if not running:  # Without /proc, as on macOS, any release may be in use.
        return
    for release in releases.iterdir():
        is_used = release in kept or any(each.startswith(f"{release}/") for each in running)
        is_ours = is_release_name(release.name) and not release.is_symlink() and (release / "pyvenv.cfg").exists()
        if is_ours and not is_used:
            (release / COMPLETE).unlink(missing_ok=True)
            shutil.rmtree(release)


if __name__ == "__main__":
    sys.exit(main())
