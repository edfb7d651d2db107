"""Imports a command of ``bin/fs`` when it is looked up, so that no command pays for loading the others."""

from __future__ import annotations

from collections import UserDict
from collections.abc import Iterable, Mapping
from importlib import import_module
from typing import Any

import click


class LazyCommands(UserDict[str, Any]):
    """The commands of a group by name. Until a command is looked up, its entry is the name of its module."""

    def __init__(self, modules: Mapping[str, Iterable[str]]) -> None:
        """Take the names of the commands for each module, which is named relative to this package."""
        super().__init__({name: module for module, names in modules.items() for name in names})

    def __getitem__(self, name: str) -> click.Command:
        """Return a command. Raises KeyError."""
        entry = self.data[name]
        if isinstance(entry, str):
            members = vars(import_module(f".{entry}", __package__)).values()
            self.data[name] = next(each for each in members if isinstance(each, click.Command) and each.name == name)
        command: click.Command = self.data[name]
        return command
