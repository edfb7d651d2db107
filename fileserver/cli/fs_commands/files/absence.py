"""Explains why ``bin/fs`` can't read a file at a version."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from fileserver.client import Client, GoneError, NoSuchFileError
from fileserver.client.arguments import encode_name
from fileserver.client.history.past import has_rule
from fileserver.client.session import run


@contextmanager
def explaining_absence(client: Client, name: bytes, version: int | None) -> Iterator[None]:
    """Say why if the ``with`` block finds that a file didn't exist at a version."""
    try:
        yield
    except GoneError:
        if version is not None and run(has_rule(client.session, name)):
            text = name.decode("utf-8", "replace")
            raise NoSuchFileError(f"version {version} of {text} isn't kept; see versions {text}") from None
        raise
    except NoSuchFileError:
        if version is None:
            raise
        raise NoSuchFileError(_explain(client, encode_name(name).decode("utf-8", "replace"), version)) from None


def _explain(client: Client, name: str, version: int) -> str:
    if not version:
        return "there is no version 0 yet"
    for change in client.log(since=version, until=version):
        if change.text_name == name:
            verb = "was deleted" if change.what == "delete" else "expired"
            return f"{name} doesn't exist at version {version}: it {verb} then"
        return f"version {version} is a change of {change.text_name}; for those of {name}, see log --name {name}"
    return f"there is no version {version} yet"
