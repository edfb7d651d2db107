"""The JSON format of the configuration: its keys, and what they may contain."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from functools import partial
from typing import Any

from fileserver.config.addresses import is_host
from fileserver.config.checks import LARGEST_CONTENT_BYTES, ConfigError, check_keys, integer
from fileserver.config.cluster import CERTIFICATE_LIFETIME_SECONDS_MAX, CERTIFICATE_LIFETIME_SECONDS_MIN, ClusterConfig
from fileserver.config.servers import parse_server_id, parse_servers
from fileserver.config.tls import check_tls

LONGEST_CLUSTER_NAME = 200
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
    check_keys("", document, required=("cluster", "servers"), optional=tuple(key for key, *_ in _SETTINGS))
    values = {field: read(key, document[key]) for key, field, read in _SETTINGS if key in document}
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


_seconds = partial(_microseconds, unit_us=1_000_000, least=0.001, most=_DAY_SECONDS)
_milliseconds = partial(_microseconds, unit_us=1000, least=1, most=_DAY_SECONDS * 1000)


def _seconds_or_never(key: str, value: Any) -> int:
    if value == 0 and not isinstance(value, bool):
        return 0
    try:
        return _seconds(key, value)
    except ConfigError as error:
        raise ConfigError(key, f"{error.why}, or 0 for never") from error


def _end_of_range(key: str, value: Any, *, position: int) -> int:
    if not isinstance(value, list) or len(value) != 2:
        raise ConfigError(key, "must be a list of two numbers")
    return _milliseconds(key, value[position])


def _flag(key: str, value: Any) -> bool:
    if not isinstance(value, bool):
        raise ConfigError(key, "must be true or false")
    return value


def _path(key: str, value: Any) -> str:
    if not isinstance(value, str) or not value or "\0" in value:
        raise ConfigError(key, "must be the path of a file")
    return value


_lifetime = partial(integer, least=CERTIFICATE_LIFETIME_SECONDS_MIN, most=CERTIFICATE_LIFETIME_SECONDS_MAX)


def parse_http_hosts(key: str, value: Any) -> tuple[str, ...]:
    """Check a list of host names for the HTTP and S3 ports."""
    if not isinstance(value, list):
        raise ConfigError(key, 'must be a list of host names, such as ["files.example.com"]')
    for host in value:
        if not isinstance(host, str) or not (host == "*" or ("*" not in host and is_host(host))):
            raise ConfigError(key, f'{host!r} must be a host name without a port, or "*" alone for every name')
    return tuple(value)


# The key in the file, the field of ClusterConfig that it sets, and how to parse its value.
_SETTINGS: tuple[tuple[str, str, Callable[[str, Any], Any]], ...] = (
    ("election_timeout_ms", "election_timeout_min_us", partial(_end_of_range, position=0)),
    ("election_timeout_ms", "election_timeout_max_us", partial(_end_of_range, position=1)),
    ("heartbeat_ms", "heartbeat_us", _milliseconds),
    ("max_file_bytes", "max_file_bytes", partial(integer, least=1, most=LARGEST_CONTENT_BYTES)),
    ("content_memory_bytes", "content_memory_bytes", partial(integer, least=0, most=1 << 50)),
    ("request_timeout", "request_timeout_us", _seconds),
    ("snapshot_log_bytes", "snapshot_log_bytes", partial(integer, least=1, most=1 << 40)),
    ("history_bytes", "history_bytes", partial(integer, least=0, most=1 << 40)),
    ("forward", "forward", _flag),
    ("new_cluster", "new_cluster", _flag),
    ("allow_stop", "allow_stop", _flag),
    ("allow_flush", "allow_flush", _flag),
    ("audit_log", "audit_log", _flag),
    ("backup_age_max", "backup_age_max_seconds", partial(integer, least=0, most=1 << 30)),
    ("access_log", "access_log", _flag),
    ("slow_request", "slow_request_us", _seconds_or_never),
    ("log_file_bytes", "log_file_bytes", partial(integer, least=0, most=1 << 40)),
    ("metric_names", "metric_names", _flag),
    ("connections_per_address", "connections_per_address", partial(integer, least=0, most=1_000_000)),
    ("http_hosts", "http_hosts", parse_http_hosts),
    ("idle_timeout", "idle_timeout_us", _seconds_or_never),
    ("request_progress_timeout", "request_progress_timeout_us", _seconds),
    ("tls", "tls", check_tls),
    ("encrypted_disks", "encrypted_disks", _flag),
    ("authority_key", "authority_key", _path),
    ("certificate_lifetime", "certificate_lifetime_seconds", _lifetime),
    ("wants_vote", "wants_vote", _flag),
    ("replaces", "replaces", parse_server_id),
)
