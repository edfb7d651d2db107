"""Run Debian's Python for ARM64 under qemu-user, which needs neither root nor binfmt.

The kernel and the CPU stay the host's, so this says nothing about speed, 16 KiB pages or ARM's memory ordering.
"""

import compileall
import shlex
import shutil
import sysconfig
from pathlib import Path
from typing import Final

from tests.support.downloads import ROOT, cached, check, locked, packages, require

_WHEELS: Final = ("manylinux2014_aarch64", "manylinux_2_28_aarch64")


def create_environment(folder: Path) -> Path:
    """Create a virtual environment that imports this checkout, and return its Python."""
    require("qemu-aarch64", "apt-get")
    system = cached("debian-arm64", _download_python)
    interpreter = (system / "usr/bin/python3").resolve()
    version = interpreter.name.removeprefix("python")
    libraries = packages(locked("requirements.lock", {"platform_machine": "aarch64"}), version, *_WHEELS)
    if version == sysconfig.get_python_version():  # Bytecode is portable, and compiling under emulation is slow.
        compileall.compile_dir(system / "usr/lib" / interpreter.name, quiet=2)
        compileall.compile_dir(libraries, quiet=2)

    site = folder / "lib" / interpreter.name / "site-packages"
    site.mkdir(parents=True)
    (site / "quintet.pth").write_text(f"{ROOT}\n{libraries}\n")
    (folder / "pyvenv.cfg").write_text(f"home = {interpreter.parent}\ninclude-system-site-packages = false\n")

    python = folder / "bin/python"
    python.parent.mkdir()
    # With -0, sys.executable is this script, so child processes are emulated too.
    command = ["qemu-aarch64", "-cpu", "cortex-a72", "-L", str(system), "-0", str(python), str(interpreter)]
    python.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    python.chmod(0o755)
    return python


def _download_python(system: Path) -> None:
    """Unpack Python and its libraries. Apt gets a state of its own, so that the host's stays as it is."""
    state = system / "apt"
    for name in ("lists", "archives"):
        (state / name / "partial").mkdir(parents=True)
    (state / "status").touch()
    settings = {
        "APT::Architecture": "arm64",
        "APT::Architectures": "arm64",
        "Dir::State::Lists": state / "lists",
        "Dir::State::status": state / "status",
        "Dir::Cache": state,
    }
    apt = ["apt-get", "-qq", *(f"--option={name}={value}" for name, value in settings.items())]
    check(*apt, "update")
    check(*apt, "install", "--download-only", "--no-install-recommends", "python3", "libstdc++6")
    for package in (state / "archives").glob("*.deb"):
        check("dpkg", "--extract", package, system)
    shutil.rmtree(state)
    if not (system / "lib").exists():  # From Debian 13 on, packages rely on this link.
        (system / "lib").symlink_to("usr/lib")
