"""Refuses two values for an option that takes one. Click would silently use the last."""

from __future__ import annotations

from contextlib import suppress
from copy import copy

import click


def refuse_repeated_options(command: click.Command, words: list[str], parent: click.Context) -> None:
    """Raise UsageError if the words give different values to an option of a command, or of its subcommand."""
    context = click.Context(command, parent, command.name, **command.context_settings)
    if separated := getattr(command, "separated", None):  # `lock` runs a program that has options of its own.
        words = separated(words)
    single = [each for each in command.params if _takes_one_value(each)]
    collecting = copy(command)
    collecting.params = [_repeatable(each) if each in single else each for each in command.params]
    values: dict[str, list[str]] = {}
    rest: list[str] = []
    with suppress(click.UsageError):  # The command itself reports that.
        values, rest, _ = collecting.make_parser(context).parse_args([*words])
    for option in single:
        given = {*values.get(option.name or "", ())}
        if len(given) > 1:
            flag = max(option.opts, key=len)
            raise click.UsageError(f"{flag} takes one value, but is given several: keep only one", context)
    if isinstance(command, click.Group) and rest and (subcommand := command.get_command(context, rest[0])):
        refuse_repeated_options(subcommand, rest[1:], context)


def _takes_one_value(parameter: click.Parameter) -> bool:
    return isinstance(parameter, click.Option) and not (parameter.is_flag or parameter.multiple or parameter.count)


def _repeatable(option: click.Parameter) -> click.Parameter:
    repeatable = copy(option)
    repeatable.multiple = True
    return repeatable
