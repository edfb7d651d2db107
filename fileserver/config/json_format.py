"""The JSON format of the configuration: its keys, and what they may contain."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any

from fileserver.config.addresses import is_host
from fileserver.config.checks import ConfigError, check_keys, integer
from fileserver.config.cluster import ClusterConfig
from fileserver.config.servers import parse_servers
from fileserver.config.tls import check_tls

LONGEST_CLUSTER_NAME = 200
LARGEST_CONTENT_BYTES = 16 << 30
"""The upper limit of `max_file_bytes`."""
_DAY_SECONDS = 86_400
COMMENT = re.compile(r"#.*|//.*|/\*[\s\S]*?\*/")
"""In any of the forms that people put into JSON, although it has no comments."""
_LAST_COMMA = re.compile(r",\s*[\]}]\Z")


def parse_json(text: str) -> ClusterConfig:
    """Parse the format, and check every value by itself."""
    try:
        document = json.loads(text, object_pairs_hook=_object, parse_constant=_refuse_constant)
    except json.JSONDecodeError as error:
        raise _json_mistake(text, error) from error
    except (ValueError, RecursionError) as error:
        raise ConfigError("", f"is not JSON ({error})") from error
    if not isinstance(document, dict):
        raise ConfigError("", "is not a JSON object")
    check_keys("", document, required=("cluster", "servers"), optional=tuple(_SETTINGS))
    values: dict[str, Any] = {}
    for key, (read, targets) in _SETTINGS.items():
        if key in document:
            values.update(zip(targets, read(key, document[key]), strict=True))
    return ClusterConfig(
        cluster=_cluster_name("cluster", document["cluster"]),
        servers=parse_servers("servers", document["servers"]),
        **values,
    )


def _json_mistake(text: str, error: json.JSONDecodeError) -> ConfigError:
    """Return an error that names the mistakes which the parser's own message is misleading about."""
    where = f"line {error.lineno}"
    if COMMENT.match(text, error.pos):
        return ConfigError(where, "is a comment, which JSON can't contain: remove it")
    if _LAST_COMMA.search(text, 0, error.pos + 1):
        return ConfigError(where, "has no value between a comma and the closing bracket: remove the comma")
    return ConfigError("", f"is not JSON ({error})")


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Make a dictionary of a JSON object. A duplicate key is an error; `json` would keep the last value."""
    result: dict[str, Any] = {}
    for key, value in pairs:
        if key in result:
            raise ConfigError(key, "is given twice")
        result[key] = value
    return result


def _refuse_constant(text: str) -> float:
    """Reject NaN and Infinity, which aren't JSON but are accepted by `json`."""
    raise ValueError(f"{text} is not a number")


def _cluster_name(key: str, value: Any) -> str:
    """Check that the name fits into a line of the log."""
    if not isinstance(value, str) or not value.isprintable() or not 1 <= len(value) <= LONGEST_CLUSTER_NAME:
        raise ConfigError(key, f"must be a string of 1 to {LONGEST_CLUSTER_NAME} printable characters")
    return value


def _microseconds(key: str, value: Any, *, unit_us: int, least: float, most: float) -> int:
    """Convert a time from the given unit to whole microseconds. Fractions of the unit are allowed."""
    if not isinstance(value, (int, float)) or isinstance(value, bool) or not least <= value <= most:
        raise ConfigError(key, f"must be a number from {least:g} to {most:.9g}")
    return round(value * unit_us)


def _seconds(key: str, value: Any) -> tuple[int]:
    return (_microseconds(key, value, unit_us=1_000_000, least=0.001, most=_DAY_SECONDS),)


def _seconds_or_never(key: str, value: Any) -> tuple[int]:
    if value == 0 and not isinstance(value, bool):
        return (0,)
    try:
        return _seconds(key, value)
    except ConfigError as error:
        raise ConfigError(key, f"{error.why}, or 0 for never") from error


def _milliseconds(key: str, value: Any) -> tuple[int]:
    return (_microseconds(key, value, unit_us=1000, least=1, most=_DAY_SECONDS * 1000),)


def _milliseconds_range(key: str, value: Any) -> tuple[int, int]:
    if not isinstance(value, list) or len(value) != 2:
        raise ConfigError(key, "must be a list of two numbers")
    (least_us,), (most_us,) = _milliseconds(key, value[0]), _milliseconds(key, value[1])
    return least_us, most_us


def _max_file_bytes(key: str, value: Any) -> tuple[int]:
    return (integer(key, value, least=1, most=LARGEST_CONTENT_BYTES),)


def _snapshot_log_bytes(key: str, value: Any) -> tuple[int]:
    return (integer(key, value, least=1, most=1 << 40),)


def _content_memory_bytes(key: str, value: Any) -> tuple[int]:
    return (integer(key, value, least=0, most=1 << 50),)


def _history_bytes(key: str, value: Any) -> tuple[int]:
    return (integer(key, value, least=0, most=1 << 40),)


def _connections(key: str, value: Any) -> tuple[int]:
    return (integer(key, value, least=0, most=1_000_000),)


def _flag(key: str, value: Any) -> tuple[bool]:
    if not isinstance(value, bool):
        raise ConfigError(key, "must be true or false")
    return (value,)


def _http_hosts(key: str, value: Any) -> tuple[tuple[str, ...]]:
    if not isinstance(value, list):
        raise ConfigError(key, 'must be a list of host names, such as ["files.example.com"]')
    for host in value:
        if not isinstance(host, str) or not (host == "*" or ("*" not in host and is_host(host))):
            raise ConfigError(key, f'{host!r} must be a host name without a port, or "*" alone for every name')
    return (tuple(value),)


# For each key of the file: how to parse it, and the fields of ClusterConfig that it sets.
_SETTINGS: dict[str, tuple[Callable[[str, Any], tuple[Any, ...]], tuple[str, ...]]] = {
    "election_timeout_ms": (_milliseconds_range, ("election_timeout_min_us", "election_timeout_max_us")),
    "heartbeat_ms": (_milliseconds, ("heartbeat_us",)),
    "max_file_bytes": (_max_file_bytes, ("max_file_bytes",)),
    "content_memory_bytes": (_content_memory_bytes, ("content_memory_bytes",)),
    "request_timeout": (_seconds, ("request_timeout_us",)),
    "snapshot_log_bytes": (_snapshot_log_bytes, ("snapshot_log_bytes",)),
    "history_bytes": (_history_bytes, ("history_bytes",)),
    "forward": (_flag, ("forward",)),
    "new_cluster": (_flag, ("new_cluster",)),
    "allow_stop": (_flag, ("allow_stop",)),
    "allow_flush": (_flag, ("allow_flush",)),
    "audit_log": (_flag, ("audit_log",)),
    "connections_per_address": (_connections, ("connections_per_address",)),
    "http_hosts": (_http_hosts, ("http_hosts",)),
    "idle_timeout": (_seconds_or_never, ("idle_timeout_us",)),
    "request_progress_timeout": (_seconds, ("request_progress_timeout_us",)),
    "tls": (check_tls, ("tls",)),
}
