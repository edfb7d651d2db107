"""Explains why ``bin/fs`` can't read a file at a version."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from fileserver.client import Client, GoneError, NoSuchFileError
from fileserver.client.history.past import has_rule
from fileserver.client.session import run


@contextmanager
def explaining_absence(client: Client, name: bytes, version: int | None) -> Iterator[None]:
    """Say why if the ``with`` block finds that a file didn't exist at a version."""
    try:
        yield
    except (GoneError, NoSuchFileError) as error:
        from fileserver.client.history.absence import explain_absence  # noqa: PLC0415 - it would slow down every start

        if version is None:
            raise
        if isinstance(error, GoneError) and not run(has_rule(client.session, name)):
            raise
        raise NoSuchFileError(str(run(explain_absence(client.session, name, version)))) from None
