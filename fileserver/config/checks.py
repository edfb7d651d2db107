"""Errors in the configuration, and checks that all its parts need."""

from __future__ import annotations

from functools import partial
from typing import Any

from fileserver.config.addresses import Address

LARGEST_CONTENT_BYTES = 16 << 30
"""The upper limit of `max_file_bytes`."""


class ConfigError(Exception):
    """An invalid configuration. The text is one line that names the key."""

    def __init__(self, key: str, why: str, *, source: str | None = None) -> None:
        self.key = key
        self.why = why
        self._source = source
        line = ": ".join(part for part in (source, key, why) if part)
        super().__init__(line if line.isprintable() else ascii(line))

    def __reduce__(self) -> tuple[object, ...]:
        """Let a worker process pass it on."""
        return partial(type(self), self.key, self.why, source=self._source), ()


def check_keys(where: str, value: dict[str, Any], *, required: tuple[str, ...], optional: tuple[str, ...] = ()) -> None:
    """Check for unknown keys, then for missing ones: a key may be missing because it is misspelt."""
    prefix = f"{where}." if where else ""
    for key in value:
        if key not in required and key not in optional:
            raise ConfigError(f"{prefix}{key}", "is not a key of the configuration")
    for key in required:
        if key not in value:
            raise ConfigError(f"{prefix}{key}", "is missing")


def integer(key: str, value: Any, *, least: int, most: int) -> int:
    """Check a whole number. `bool` is a subclass of `int`, but true isn't a number."""
    if not isinstance(value, int) or isinstance(value, bool) or not least <= value <= most:
        raise ConfigError(key, f"must be a whole number from {least} to {most}")
    return value


def parse_address(key: str, value: Any) -> Address:
    """Parse ``host:port``."""
    if not isinstance(value, str):
        raise ConfigError(key, "must be a string host:port")
    try:
        return Address.parse(value)
    except ValueError as error:
        raise ConfigError(key, str(error)) from error
