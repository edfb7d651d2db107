"""The questions that commands ask. A missing terminal isn't a yes: a script has to accept a loss with ``--yes``."""

from __future__ import annotations

import sys
from typing import Final

import click

from fileserver.cli.common import fail, warn
from fileserver.cli.terminal import is_terminal

YES: Final = click.option("--yes", is_flag=True, help="Go ahead without asking, even if something would be lost.")


def can_ask() -> bool:
    """Return whether somebody would see a question, and could answer it."""
    return is_terminal(sys.stdin) and is_terminal(sys.stderr)


def confirm_loss(
    loss: str, question: str, *, yes: bool, is_dry_run: bool = False, remedy: str = "", remedy_needs_yes: bool = False
) -> None:
    """Name what a command is about to lose, and return only if the user accepts that. Otherwise exit with 2.

    Args:
        loss: a clause that names what would be lost, such as ``this removes 3 kept versions for good``.
        question: what to ask on a terminal, such as ``Change the rule?``.
        yes: whether the user has given ``--yes``.
        is_dry_run: only say what would be asked.
        remedy: how to go on without the loss, as an imperative such as ``choose looser limits``.
        remedy_needs_yes: whether the refusal outlasts the remedy, as it does after saving the files elsewhere.
    """
    advice = f"; {remedy}" if remedy else ""
    if yes:
        warn(loss)
    elif is_dry_run:
        warn(f"would ask, or need --yes in a script: {loss}{advice}")
    elif can_ask():
        warn(f"{loss}{advice}")
        confirm(question)
    else:
        conjunction = "and then" if remedy_needs_yes else "or"
        ways = f"{remedy}, {conjunction} add" if remedy else "add"
        fail(f"nothing was changed: {loss}; {ways} --yes to accept the loss")


def confirm(question: str, *, yes: bool = False) -> None:
    """Exit with 2 if a person declines. A script goes ahead, so use `confirm_loss` if anything would be lost."""
    if not yes and can_ask() and not agrees(question):
        fail("nothing was changed")


def agrees(question: str) -> bool:
    """Ask on the terminal. Ctrl-C and Ctrl-D mean no, since click's status 1 would report a missing file."""
    try:
        return click.confirm(question, err=True)
    except click.Abort:
        click.echo(err=True)
        return False
