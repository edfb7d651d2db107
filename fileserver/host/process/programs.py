"""Build the commands that start this project's programs, and name them as the user does."""

from __future__ import annotations

import os
import re
import signal
import sys
from pathlib import Path

_SCRIPTS = Path(__file__).resolve().parents[3] / "bin"
"""The scripts of this checkout; missing if the package was installed by pip."""
_NO_SERVICE = r"(?![^`;\n]* --service)"
IMAGE_VARIABLE = "_QUINTET_IN_IMAGE"
"""The Containerfile sets it, so it also applies with another entry point, and to ``exec``."""


def is_in_image() -> bool:
    """Return whether this program runs in the container image, where a client's address proves nothing.

    Rootless Podman and RootlessKit forward a published port from inside the container. Clients from the whole network
    then come from loopback, or from the container's own address, which is a member's.
    """
    return os.environ.get(IMAGE_VARIABLE) == "1"


def module_command(module: str) -> list[str]:
    """Return the first words of a command that runs a module with this Python and its import path.

    ``-P`` keeps the current directory out of the import path. It is passed on if this process has it, as the scripts
    in ``bin/`` do. Otherwise it must be left out: a checkout that isn't installed is found through that directory.
    """
    return [sys.executable, *(["-P"] if sys.flags.safe_path else []), "-m", module]


def how_it_ended(status: int) -> str:
    """Describe the exit status of a child process: ``was killed by SIGKILL``."""
    if status == 0:
        return "ended"
    if status > 0:
        return f"ended with exit status {status}"
    try:
        return f"was killed by {signal.Signals(-status).name}"
    except ValueError:  # Most real-time signals have no name.
        return f"was killed by signal {-status}"


def as_typed(text: str) -> str:
    """Rename ``quintet-fs`` and so on to ``bin/fs`` in a text, if the user has started this program from a checkout.

    In an editable installation both names exist. A command with ``--service`` always needs the installed program.
    """
    is_installed = Path(sys.argv[0]).name.startswith("quintet-")
    if "quintet-" not in text or is_installed or not (_SCRIPTS / "fs").is_file():
        return text
    program = rf"(?<![\w/-])quintet-(fileserver|fs|start-cluster)(?![\w-]){_NO_SERVICE}"
    return re.sub(program, lambda match: f"bin/{match[1].replace('-', '_')}", text)


def advice_as_typed(message: str) -> str:
    """Apply `as_typed` only to the commands that a message recommends, since it may also name a file ``quintet-fs``."""
    if "quintet-" not in message:
        return message
    command = r"(?<=[ `])quintet-(?:start-cluster|(?:fileserver|fs)(?= [-a-z]))"
    return re.sub(command + _NO_SERVICE, lambda match: as_typed(match[0]), message)


def installed_name(program_name: str) -> str:
    """Return the name of a program that pip has installed."""
    return f"quintet-{program_name.replace('_', '-')}"


def program(name: str, scripts: Path = _SCRIPTS) -> str:
    """Return what a user has to type in any directory to run a program: its name or its full path.

    A checkout has the program in ``bin/``. An installed package has it next to Python, which may not be in ``PATH``.
    """
    import shutil  # noqa: PLC0415 - it takes time, and few need it

    if (scripts / name).is_file():
        return str(scripts / name)
    installed = installed_name(name)
    beside = Path(sys.executable).with_name(installed)
    found = shutil.which(installed)
    if not beside.is_file():
        return installed
    is_in_path = found is not None and beside.samefile(found)
    return installed if is_in_path else str(beside)
