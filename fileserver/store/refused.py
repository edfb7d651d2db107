"""The exception that ends a command."""

from __future__ import annotations

from fileserver.model.errors import Error


class Refused(Exception):
    """A command can't be executed. The error becomes the result of its proposal, which changes nothing."""

    def __init__(self, error: Error) -> None:
        self.error = error
