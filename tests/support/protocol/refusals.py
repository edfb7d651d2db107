"""Refusals with codes, for tests that don't depend on their sentences."""

from collections.abc import Callable

from fileserver.client import ClientError
from fileserver.model.errors import Error
from fileserver.protocol.replies import encode_error


def coded(error: Error, name: bytes = b"") -> bytes:
    """Return the reply that a client gets if it has asked for codes, as ours do."""
    return encode_error(error, with_code=True, name=name)


def has_code(*codes: str) -> Callable[[ClientError], bool]:
    """Return a ``check`` for ``pytest.raises`` that accepts any of these codes."""
    return lambda error: error.code in codes
