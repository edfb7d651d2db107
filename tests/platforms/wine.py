"""Run the Windows build of CPython under Wine. Tests get a `Windows` from the fixture ``windows``.

Wine says nothing about ACLs, virus scanners, long paths or the real console, and Trio can't start under Wine 8.
"""

import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import attrs

from tests.support.downloads import ROOT, cached, check, locked, packages, require
from tests.support.processes import Process

PYTHON_VERSION: Final = "3.12"
MARKERS: Final = {"sys_platform": "win32", "platform_system": "Windows", "os_name": "nt"}
_PYTEST: Final = ("pytest", "pluggy", "iniconfig", "packaging", "colorama")
_HOLD_DESKTOP: Final = "import ctypes; ctypes.windll.user32.GetDesktopWindow(); print(flush=True); input()"


def windows_path(path: Path) -> str:
    """Return the name under which Windows programs see a local path."""
    return "Z:" + str(path.absolute()).replace("/", "\\")


@attrs.frozen
class Windows:
    """A Windows Python that can import this checkout, its dependencies and pytest.

    Arguments of type `Path` are translated. ``variables`` are added to the environment, and other options go to
    `subprocess.Popen`.
    """

    executable: Path
    packages: Path
    prefix: Path

    def start(self, *arguments: str | Path, variables: Mapping[str, str] = {}, **options: Any) -> Process:
        """Start Python, by default with pipes for its standard streams."""
        translated = [windows_path(each) if isinstance(each, Path) else each for each in arguments]
        import_path = f"{windows_path(ROOT)};{windows_path(self.packages)}"
        environment = {**_environment(self.prefix), "PYTHONPATH": import_path, **variables}
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        return Process(["wine", str(self.executable), *translated], env=environment, **(pipes | options))

    def python(
        self, *arguments: str | Path, content: bytes = b"", **options: Any
    ) -> subprocess.CompletedProcess[bytes]:
        """Run Python with ``content`` as its input, and capture its output."""
        with self.start(*arguments, **options) as process:
            output, errors = process.communicate(content)
        return subprocess.CompletedProcess(process.args, process.returncode, output, errors)

    def fs(self, *arguments: str | Path, **options: Any) -> subprocess.CompletedProcess[bytes]:
        """Run ``fs``, with the same options as `python`."""
        return self.python("-m", "fileserver.cli", "fs", *arguments, **options)


@contextmanager
def booted() -> Iterator[Windows]:
    """Download what is missing, and keep Wine running. Wine stops by itself soon after its last program."""
    require("wine", "micromamba", "ld")
    python = cached(f"windows-python-{PYTHON_VERSION}", _download_python)
    prefix = cached("wine-prefix", _create_prefix)
    libraries = packages(_pins(), PYTHON_VERSION, "win_amd64")
    windows = Windows(python / "python.exe", libraries, prefix)
    # Wine's services and its desktop inherit the pipes of the first program that needs them, and keep them open. If
    # that program were a test's, the test would wait for the end of its output for as long as anybody uses Wine.
    with windows.start("-c", _HOLD_DESKTOP, stderr=subprocess.DEVNULL) as idle:
        assert idle.stdout.read(1), "Wine didn't start"
        yield windows
        idle.stdin.write(b"\r\n")


def _pins() -> dict[str, str]:
    pins = locked("requirements.lock", MARKERS)
    pins.pop("uvloop", None)
    development = locked("requirements-dev.lock", MARKERS)
    return pins | {name: development.get(name, name) for name in (*_PYTEST, "tzdata")}


def _environment(prefix: Path) -> dict[str, str]:
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "PYTEST"))}
    return inherited | {
        "WINEPREFIX": str(prefix),
        "WINEDEBUG": "-all",
        "WINEDLLOVERRIDES": "mscoree=;mshtml=;winemenubuilder.exe=",  # No downloads of Mono or Gecko, and no menus.
        "LC_ALL": "C.UTF-8",  # Wine decodes file names and arguments according to the locale.
        "DISPLAY": "",
    }


def _download_python(folder: Path) -> None:
    options = ["--yes", "--platform=win-64", "--override-channels", "--channel=conda-forge"]
    check("micromamba", "create", *options, "--prefix", folder, f"python={PYTHON_VERSION}")


def _create_prefix(prefix: Path) -> None:
    silent = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
    for arguments in (["wineboot", "--init"], ["winecfg", "-v", "win10"]):
        subprocess.run(["wine", *arguments], env=_environment(prefix), check=True, **silent)
    # Wheels written in Rust need a function that Wine 8 lacks. This DLL forwards it to an older equivalent.
    library = prefix / "drive_c/windows/system32/bcryptprimitives.dll"
    if not library.exists():
        exports = prefix / "bcryptprimitives.def"
        exports.write_text("LIBRARY bcryptprimitives.dll\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n")
        check("ld", "-m", "i386pep", "--shared", "-e", "0", "-o", library, exports)
