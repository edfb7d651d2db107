"""``--json`` of the commands that set up a machine, whose usual output is prose."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from typing import Final

import attrs
import click

CHANGED_JSON: Final = click.option("--json", "as_json", is_flag=True, help="Print whether anything changed, as JSON.")
SERVICE_JSON: Final = click.option(
    "--json", "as_json", is_flag=True, help="With --service, print whether anything changed, as JSON."
)


@attrs.define
class Outcome:
    """What a command has done so far."""

    changed: bool = False
    details: dict[str, object] = attrs.Factory(dict)


@contextmanager
def reporting(*, as_json: bool) -> Iterator[Outcome]:
    """With ``as_json``, send the block's output to standard error, and print the outcome after it."""
    outcome = Outcome()
    if not as_json:
        yield outcome
        return
    has_succeeded = False
    try:
        with redirect_stdout(sys.stderr):
            yield outcome
        has_succeeded = True
    finally:
        if has_succeeded or outcome.changed:  # A new token must be shown even if the service then fails to start.
            print(json.dumps({"changed": outcome.changed, **outcome.details}))
