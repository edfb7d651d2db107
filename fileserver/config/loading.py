"""Read and check a configuration in either format."""

from __future__ import annotations

import re
from pathlib import Path

import attrs

from fileserver.config.checks import ConfigError
from fileserver.config.cluster import ClusterConfig
from fileserver.config.json_format import COMMENT, parse_json
from fileserver.config.list_format import parse_list
from fileserver.config.text_files import decode_text

_COMMENTS = re.compile(rf"(?:\s|{COMMENT.pattern})*")


def load_config(path: Path) -> ClusterConfig:
    """Read and check a configuration file in either format.

    Raises:
        ConfigError: the file is unreadable or invalid; the text names the file and the key.
    """
    try:
        text = re.sub(r"\r\n?", "\n", decode_text(path.read_bytes()))  # Any line endings will do.
    except OSError as error:
        raise ConfigError("", error.strerror or str(error), source=str(path)) from error
    except UnicodeDecodeError as error:
        raise ConfigError("", "is not UTF-8 text", source=str(path)) from error
    try:
        return attrs.evolve(parse_config(text), directory=path.parent)
    except ConfigError as error:
        raise ConfigError(error.key, error.why, source=str(path)) from error


def parse_config(text: str) -> ClusterConfig:
    """Parse and check a configuration in either format.

    Raises:
        ConfigError: the configuration is invalid; the text names the key.
    """
    text = text.removeprefix("\ufeff")  # the byte order mark that some editors put before UTF-8
    is_json = _COMMENTS.sub("", text, count=1).startswith(("{", "["))
    config = parse_json(text) if is_json else parse_list(text)
    if config.election_timeout_min_us > config.election_timeout_max_us:
        raise ConfigError("election_timeout_ms", "the first number must not be greater than the second")
    if config.heartbeat_us >= config.election_timeout_min_us:
        raise ConfigError("heartbeat_ms", "must be less than election_timeout_ms")
    peer_tls = config.tls_of("peer")
    if config.authority_key and (peer_tls is None or peer_tls.key is not None):
        why = 'needs "tls" for the peer port, without "key": the server writes its certificate and key into "cert"'
        raise ConfigError("authority_key", why)
    return config
