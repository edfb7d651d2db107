"""Imports a command of ``bin/fs`` when it is looked up, so that no command pays for loading the others."""

from __future__ import annotations

from collections import UserDict
from collections.abc import Iterable, Mapping
from importlib import import_module
from typing import Any, Final

import click

from fileserver.cli.common import fail
from fileserver.lazy import lasting_objects
from fileserver.platforms import support

_LINUX_ONLY: Final = {
    "lock": ", or use Client.lock in Python",
    "mount": ", or copy files with put and get",
    "refresh": "",
}
"""The commands that other platforms can't even import, with the alternatives that their refusals add."""


class LazyCommands(UserDict[str, Any]):
    """The commands of a group by name. Until a command is looked up, its entry is the name of its module."""

    def __init__(self, modules: Mapping[str, Iterable[str]]) -> None:
        """Take the names of the commands for each module, which is named relative to this package."""
        super().__init__({name: module for module, names in modules.items() for name in names})

    def __getitem__(self, name: str) -> click.Command:
        """Return a command. Raises KeyError."""
        entry = self.data[name]
        if refusing := _refusing(name):
            return refusing
        if isinstance(entry, str):
            with lasting_objects():
                members = vars(import_module(f".{entry}", __package__)).values()
            self.data[name] = next(each for each in members if isinstance(each, click.Command) and each.name == name)
        command: click.Command = self.data[name]
        return command


def short_help(name: str, summary: str, limit: int) -> str:
    """Return a command's line in the list of commands, without loading the command."""
    command = _refusing(name) or click.Command(name, help=summary)
    return command.get_short_help_str(limit)


def _refusing(name: str) -> click.Command | None:
    """If this platform lacks a command, return one that says so, whatever its arguments are."""
    why = support.needs_linux(name)
    if not why or name not in _LINUX_ONLY:
        return None
    refusal = why + _LINUX_ONLY[name]
    settings = {"ignore_unknown_options": True, "allow_extra_args": True}
    return click.Command(name, settings, lambda: fail(refusal), help=refusal, short_help="Needs Linux.", hidden=True)
