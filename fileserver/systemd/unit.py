"""The text of the units that ``--service`` installs: those of ``deploy/systemd``, with this machine's paths."""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import attrs

from fileserver.local_cluster.registry import SERVICE_DIRECTORY

NAME: Final = "quintet.service"
PACKAGE_PARENT: Final = Path(__file__).resolve().parents[2]
"""The checkout, or ``site-packages``."""


@attrs.frozen
class Unit:
    """What differs between machines. No value may contain white space, quotes, backslashes or ``$``."""

    program: tuple[str, ...]
    directory: Path
    listen: str | None = None

    def text(self) -> str:
        """Return the content of the unit's file."""
        listen = () if self.listen is None else ("--listen", self.listen)
        command = " ".join((*self.program, "--dir", str(self.directory), *listen, "--log-to-stderr"))
        lines = {"ExecStart": f"ExecStart={command}"}
        if self.directory != SERVICE_DIRECTORY:
            lines["RequiresMountsFor"] = f"RequiresMountsFor={self.directory}"
            lines["StateDirectory"] = f"ReadWritePaths={self.directory}"
        return adapted(NAME, lines)

    @classmethod
    def parse(cls, text: str) -> Unit | None:
        """Return the values in a unit's file; None unless its command has the form that `text` writes."""
        found = re.search(
            r"(?m)^ExecStart=(.+) --dir (\S+)(?: --listen (\S+))? --log-to-stderr$", text.replace("%%", "%")
        )
        return None if found is None else cls(tuple(found[1].split()), Path(found[2]), found[3])


def shipped(name: str) -> str:
    """Return a unit of ``deploy/systemd``."""
    in_wheel = Path(__file__).with_name("units")
    return ((in_wheel if in_wheel.is_dir() else PACKAGE_PARENT / "deploy" / "systemd") / name).read_text("utf-8")


def adapted(name: str, lines: Mapping[str, str]) -> str:
    """Return a shipped unit in which these lines replace those with their keys."""
    escaped = {key: line.replace("%", "%%") for key, line in lines.items()}
    return re.sub(r"(?m)^(\w+)=.*", lambda line: escaped.get(line[1], line[0]), shipped(name))


def quoted(word: str) -> str:
    """Return any argument as ``ExecStart=`` needs it."""
    escaped = re.sub(r"""[\x00-\x20"'\\;\x7f]""", lambda found: f"\\x{ord(found[0]):02x}", word)
    return escaped.replace("$", "$$") or '""'


def command_in(text: str) -> list[str]:
    """Return the words of a unit's command, as they were before `quoted` and `adapted`."""
    found = re.search(r"(?m)^ExecStart=(.*)", text)
    if found is None:
        return []
    return [_unquoted(word) for word in found[1].replace("%%", "%").split(" ")]


def _unquoted(word: str) -> str:
    if word == '""':
        return ""
    return re.sub(r"\\x([0-9a-f]{2})", lambda found: chr(int(found[1], 16)), word.replace("$$", "$"))


def mounts_for(*directories: Path) -> str:
    """Return the line that makes a unit wait for the file systems of these directories."""
    words = []
    for directory in directories:
        # Unlike ExecStart=, this setting has no escape for control characters.
        nearest = next(str(each) for each in (directory, *directory.parents) if str(each).isprintable())
        escaped = re.sub(r'["\\]', r"\\\g<0>", nearest)
        words.append(f'"{escaped}"')
    return f"RequiresMountsFor={' '.join(words)}"


def this_program(name: str = "fileserver") -> tuple[str, ...]:
    """Return the command that runs a program of this installation, also after an upgrade."""
    environment = Path(sys.prefix)
    candidates = [Path(sys.executable).with_name(f"quintet-{name}"), PACKAGE_PARENT / "bin" / name]
    if environment.parent.name == "releases":  # bin/install removes old releases.
        candidates.insert(0, environment.parents[1] / "bin" / f"quintet-{name}")
    found = next((each for each in candidates if each.is_file()), None)
    return (sys.executable, "-m", "fileserver.cli", name) if found is None else (str(found),)
